# Relays share the shards of the outbox. Their database role needs the privileges of a relay.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: millrace-relay
spec:
  # The autoscaler sets replicas.
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {app.kubernetes.io/name: millrace, app.kubernetes.io/component: relay}
  template:
    metadata:
      labels: {app.kubernetes.io/name: millrace, app.kubernetes.io/component: relay}
    spec:
      terminationGracePeriodSeconds: 45 # relay.close_timeout and 15 s
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: millrace, app.kubernetes.io/component: relay}
      automountServiceAccountToken: false
      enableServiceLinks: false # they would add MILLRACE_ variables that are no settings
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: relay
          image: millrace:local
          args: [run, --roles, carrier]
          env:
            - {name: GOMEMLIMIT, value: 200MiB} # raise it with relay.max_unsettled_bytes
            - {name: GOGC, value: "400"} # saves processor time; the relay sets it itself only without GOMEMLIMIT
          envFrom:
            - configMapRef: {name: millrace}
          ports:
            - {name: metrics, containerPort: 8481}
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5 # a silent service takes up to 4 s to notice
          resources:
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: secrets, mountPath: /secrets, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: millrace-relay, defaultMode: 0440} # readable through fsGroup
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: millrace-relay
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow # an outage of PostgreSQL must not block a node's drain
  selector:
    matchLabels: {app.kubernetes.io/name: millrace, app.kubernetes.io/component: relay}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: millrace-relay
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: millrace-relay}
  minReplicas: 2
  maxReplicas: 2 # raise it only for an outbox with several shards: with one, a single relay works
  metrics:
    - type: External
      external:
        metric:
          name: millrace_outbox_oldest_pending_seconds
          selector:
            matchLabels: {job: millrace}
        target: {type: Value, value: "30"}
  behavior: # each change moves shards, so the steps are small
    scaleUp:
      stabilizationWindowSeconds: 60
      policies: [{type: Pods, value: 1, periodSeconds: 60}]
    scaleDown:
      stabilizationWindowSeconds: 600
      policies: [{type: Pods, value: 1, periodSeconds: 300}]

# Replace the image with your own service; examples/service shows what it has to serve. Its database role needs the privileges of a
# consumer and a writer. With only those privileges, set ConsumeOnly, UpkeepOff and a SessionTimeout of 10 s, as the example does.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: millrace-consumer
spec:
  # The autoscaler sets replicas.
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {app.kubernetes.io/name: millrace, app.kubernetes.io/component: consumer}
  template:
    metadata:
      labels: {app.kubernetes.io/name: millrace, app.kubernetes.io/component: consumer}
    spec:
      terminationGracePeriodSeconds: 45 # at least three times pipeline.Config.CloseTimeout plus 15 s
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: millrace, app.kubernetes.io/component: consumer}
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: consumer
          image: millrace-example:local
          env:
            - {name: GOMEMLIMIT, value: 400MiB} # about 80 % of the memory limit
            - {name: DATABASE_URL_FILE, value: /secrets/database-url}
            - {name: LISTEN, value: ":8481"}
            - name: KAFKA_BROKERS
              valueFrom:
                configMapKeyRef: {name: millrace, key: MILLRACE_KAFKA_BROKERS}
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
          secret: {secretName: millrace-consumer, defaultMode: 0440} # readable through fsGroup
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: millrace-consumer
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow # an outage of PostgreSQL must not block a node's drain
  selector:
    matchLabels: {app.kubernetes.io/name: millrace, app.kubernetes.io/component: consumer}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: millrace-consumer
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: millrace-consumer}
  minReplicas: 2
  maxReplicas: 6 # at most the partitions of the topic
  metrics:
    - type: External
      external:
        metric:
          name: millrace_consumer_oldest_unfinished_seconds
          selector:
            matchLabels: {job: millrace, consumer: billing}
        target: {type: Value, value: "30"}
  behavior: # each change moves partitions, so the steps are small
    scaleUp:
      stabilizationWindowSeconds: 60
      policies: [{type: Pods, value: 1, periodSeconds: 60}]
    scaleDown:
      stabilizationWindowSeconds: 600
      policies: [{type: Pods, value: 1, periodSeconds: 300}]

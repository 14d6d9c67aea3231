# One process is enough, because its replacement continues an interrupted run. Its database role needs the privileges of reconcile.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: millrace-reconcile
spec:
  replicas: 1
  selector:
    matchLabels: {app.kubernetes.io/name: millrace, app.kubernetes.io/component: reconcile}
  template:
    metadata:
      labels: {app.kubernetes.io/name: millrace, app.kubernetes.io/component: reconcile}
    spec:
      terminationGracePeriodSeconds: 45
      automountServiceAccountToken: false
      enableServiceLinks: false # they would add MILLRACE_ variables that are no settings
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: reconcile
          image: millrace:local
          args: [run, --roles, reconcile]
          env:
            - {name: GOMEMLIMIT, value: 400MiB} # about 80 % of the memory limit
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
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: secrets, mountPath: /secrets, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: millrace-reconcile, defaultMode: 0440} # readable through fsGroup

# The web console, behind the password in its secret. Its database role needs the privileges of an operator.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: millrace-console
spec:
  replicas: 1
  selector:
    matchLabels: {app.kubernetes.io/name: millrace, app.kubernetes.io/component: console}
  template:
    metadata:
      labels: {app.kubernetes.io/name: millrace, app.kubernetes.io/component: console}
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
        - name: console
          image: millrace:local
          args: [run, --roles, console]
          envFrom:
            - configMapRef: {name: millrace}
          env:
            - {name: GOMEMLIMIT, value: 400MiB} # about 80 % of the memory limit
            - {name: MILLRACE_CONSOLE_LISTEN, value: ":8480"}
            - {name: MILLRACE_CONSOLE_PASSWORD_FILE, value: /secrets/console-password}
          ports:
            - {name: metrics, containerPort: 8481}
            - {name: console, containerPort: 8480}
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
          secret: {secretName: millrace-console, defaultMode: 0440} # readable through fsGroup
---
# It speaks plain HTTP. Use "kubectl port-forward service/millrace-console 8480", or an ingress with TLS.
apiVersion: v1
kind: Service
metadata:
  name: millrace-console
spec:
  publishNotReadyAddresses: true # the console also explains an outage
  selector: {app.kubernetes.io/name: millrace, app.kubernetes.io/component: console}
  ports:
    - {name: console, port: 8480, targetPort: console}

# Migrates as the owner of the tables. Until it has finished, new millrace pods exit and the old ones continue.
apiVersion: batch/v1
kind: Job
metadata:
  name: millrace-migrate
spec:
  ttlSecondsAfterFinished: 600 # the image of a Job cannot be changed, so the Job must be gone before an upgrade
  # Add no podFailurePolicy for exit code 2, the code of an invalid setting. A crash has that code too, and must be repeated.
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false # they would add MILLRACE_ variables that are no settings
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: migrate
          image: millrace:local
          args: [migrate, up]
          env:
            - {name: GOMEMLIMIT, value: 400MiB} # about 80 % of the memory limit
          envFrom:
            - configMapRef: {name: millrace}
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
          secret: {secretName: millrace-migrate, defaultMode: 0440} # readable through fsGroup

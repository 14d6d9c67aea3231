# The base for PostgreSQL alone. docs/production/kubernetes.md says how to use it.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../base]
configMapGenerator:
  - name: millrace
    behavior: replace # a merge would keep MILLRACE_KAFKA_BROKERS, which this broker refuses
    literals:
      - MILLRACE_BROKER=postgres
      - MILLRACE_DATABASE_URL_FILE=/secrets/database-url
      - MILLRACE_LISTEN=:8481
      - MILLRACE_LOG_FORMAT=json
patches:
  - patch: |
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: millrace-consumer
      spec:
        template:
          spec:
            containers:
              - name: consumer
                env:
                  - {name: KAFKA_BROKERS, $patch: delete}
                  - {name: BROKER, value: postgres}

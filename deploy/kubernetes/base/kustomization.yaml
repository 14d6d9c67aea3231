# docs/production/kubernetes.md says how to use this base, and which secrets it needs.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [console.yaml, consumer.yaml, migrate.yaml, reconcile.yaml, relay.yaml, replay.yaml, retention.yaml, service.yaml]
configMapGenerator:
  - name: millrace
    literals:
      - MILLRACE_DATABASE_URL_FILE=/secrets/database-url
      - MILLRACE_KAFKA_BROKERS=kafka:9092
      - MILLRACE_LISTEN=:8481
      - MILLRACE_LOG_FORMAT=json

# PostgreSQL, Apache Kafka, Millrace, an example service, Prometheus and Grafana on one machine:
#
#   docker compose up --build                # then open the console at http://127.0.0.1:8480, and Grafana at port 3000
#   docker compose up --scale relay=3        # one relay works, and the others stand by
#   docker compose down --volumes            # throw everything away
#
# From the host: postgres://millrace:example-password@127.0.0.1:5432/millrace and Kafka at 127.0.0.1:29092.
# The console takes any name with the same password.
# The password is an example, nothing is encrypted and there is one copy of the data: not for production.
name: millrace

x-millrace: &millrace
  build: .
  environment: &settings
    MILLRACE_DATABASE_URL: postgres://millrace:example-password@postgres:5432/millrace?sslmode=disable
    MILLRACE_KAFKA_BROKERS: kafka:9092
    MILLRACE_KAFKA_CREATE_TOPICS: "true"
    MILLRACE_LISTEN: ":8481"
    MILLRACE_RECONCILE_INTERVAL: 1m
    MILLRACE_RETENTION_INTERVAL: 1m
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  postgres:
    image: postgres:18
    environment:
      POSTGRES_USER: millrace
      POSTGRES_PASSWORD: example-password
      POSTGRES_DB: millrace
    ports: ["127.0.0.1:5432:5432"]
    volumes: ["postgres:/var/lib/postgresql"]
    healthcheck:
      test: [CMD, pg_isready, -h, 127.0.0.1, -U, millrace, -d, millrace]
      interval: 2s
      timeout: 5s
      retries: 30

  kafka:
    image: apache/kafka:4.4.0
    environment:
      # One process is broker and controller (KRaft).
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      # Containers use kafka:9092, the host 127.0.0.1:29092.
      KAFKA_LISTENERS: INTERNAL://:9092,CONTROLLER://:9093,HOST://:29092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://kafka:9092,HOST://127.0.0.1:29092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT,HOST:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
      KAFKA_LOG_DIRS: /var/lib/kafka/data
      KAFKA_NUM_PARTITIONS: 6
      # There is one broker.
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
    ports: ["127.0.0.1:29092:29092"]
    volumes: ["kafka:/var/lib/kafka/data"]
    healthcheck:
      test: [CMD, /opt/kafka/bin/kafka-topics.sh, --list, --bootstrap-server, "kafka:9092"]
      interval: 5s
      timeout: 20s
      retries: 20

  migrate:
    <<: *millrace
    command: [migrate, up]
    healthcheck: {disable: true}
    depends_on:
      postgres: {condition: service_healthy}

  relay: &running
    <<: *millrace
    command: [run, --roles, relay]
    restart: unless-stopped
    stop_grace_period: 45s # longer than relay.close_timeout
    depends_on:
      migrate: {condition: service_completed_successfully}
      kafka: {condition: service_healthy}

  background:
    <<: *running
    command: [run, --roles, "replay,reconcile,retention"]

  console:
    <<: *running
    command: [run, --roles, console]
    environment:
      <<: *settings
      MILLRACE_CONSOLE_LISTEN: ":8480"
      MILLRACE_CONSOLE_PASSWORD: example-password
    ports: ["127.0.0.1:8480:8480"]

  # examples/service writes orders and bills them. A few fail on purpose.
  # It leaves the relay and upkeep to the services above, so it sets ConsumeOnly, UpkeepOff and a SessionTimeout of 10 s.
  example:
    <<: *running
    build: {context: ., target: example}
    command: [--orders]
    environment:
      DATABASE_URL: postgres://millrace:example-password@postgres:5432/millrace?sslmode=disable
      KAFKA_BROKERS: kafka:9092
      LISTEN: ":8481"

  prometheus:
    image: prom/prometheus:v3.5.0
    ports: ["127.0.0.1:9090:9090"]
    volumes: ["./deploy/prometheus:/etc/prometheus:ro"]

  grafana:
    image: grafana/grafana:12.1.0
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true" # as a viewer
      GF_SECURITY_ADMIN_PASSWORD: example-password
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/millrace/dashboards/overview.json
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./deploy/grafana/provisioning/datasources:/etc/grafana/provisioning/datasources:ro
      - ./deploy/grafana/provisioning/dashboards:/etc/grafana/provisioning/dashboards:ro
      - ./deploy/grafana/dashboards:/etc/millrace/dashboards:ro
    depends_on: [prometheus]

volumes:
  postgres:
  kafka:

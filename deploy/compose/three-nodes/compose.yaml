# Three nodes that are brokers and controllers, with the console, Prometheus and Grafana, without
# authentication. docs/operations/containers.md explains this file. Clients on the host connect to
# 127.0.0.1:19092, 29092 and 39092, and other services to weir-1:9092, weir-2:9092 and weir-3:9092.
name: weir-cluster

x-node: &node
  image: ${WEIR_IMAGE:-weir:0.5.0}
  read_only: true
  cap_drop: [ALL]
  restart: unless-stopped
  stop_grace_period: 45s

x-settings: &settings
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@weir-1:9093,2@weir-2:9093,3@weir-3:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_LISTENERS: INTERNAL://:9092,CONTROLLER://:9093,HOST://:9094
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT,HOST:PLAINTEXT
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2

services:
  weir-1:
    <<: *node
    hostname: weir-1
    ports:
      - 127.0.0.1:19092:9094
    environment:
      <<: *settings
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://weir-1:9092,HOST://127.0.0.1:19092
    volumes:
      - weir-1:/var/lib/kafka/data

  weir-2:
    <<: *node
    hostname: weir-2
    ports:
      - 127.0.0.1:29092:9094
    environment:
      <<: *settings
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://weir-2:9092,HOST://127.0.0.1:29092
    volumes:
      - weir-2:/var/lib/kafka/data

  weir-3:
    <<: *node
    hostname: weir-3
    ports:
      - 127.0.0.1:39092:9094
    environment:
      <<: *settings
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://weir-3:9092,HOST://127.0.0.1:39092
    volumes:
      - weir-3:/var/lib/kafka/data

  # `docker compose logs console` shows the address that signs you in, unless you set WEIR_UI_TOKEN.
  console:
    <<: *node
    command: [weir, ui, --listen, "0.0.0.0:9480", --metrics-address, "weir-1:9404,weir-2:9404,weir-3:9404"]
    ports:
      - 127.0.0.1:9480:9480
    environment:
      WEIR_BOOTSTRAP_SERVER: weir-1:9092,weir-2:9092,weir-3:9092
      WEIR_UI_TOKEN: ${WEIR_UI_TOKEN:-}
      WEIR_SCHEMA_REGISTRY: ${WEIR_SCHEMA_REGISTRY:-}

  prometheus:
    image: prom/prometheus:v3.5.0
    ports:
      - 127.0.0.1:9090:9090
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../../prometheus/weir-alerts.yml:/etc/prometheus/weir-alerts.yml:ro
      - prometheus:/prometheus
    restart: unless-stopped

  grafana:
    image: grafana/grafana:12.1.0
    ports:
      - 127.0.0.1:3000:3000
    environment:
      # Every visitor is a viewer, and the default administrator cannot sign in.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_BASIC_ENABLED: "false"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/weir.json
    volumes:
      - ./grafana-datasource.yml:/etc/grafana/provisioning/datasources/prometheus.yml:ro
      - ./grafana-dashboards.yml:/etc/grafana/provisioning/dashboards/weir.yml:ro
      - ../../grafana/weir.json:/etc/grafana/dashboards/weir.json:ro
    depends_on: [prometheus]
    restart: unless-stopped

volumes:
  weir-1:
  weir-2:
  weir-3:
  prometheus:

# One KRaft node with a listener for the host and one for other services, and a set-up job.
services:
  kafka:
    image: apache/kafka:3.9.0
    hostname: kafka
    ports: ["${KAFKA_HOST_PORT:-9092}:9092"]
    environment:
      CLUSTER_ID: q1Sh-9_ISia_zwGINzRvyQ
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENERS: HOST://0.0.0.0:9092,CONTROLLER://localhost:9093,DOCKER://:19092
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:${KAFKA_HOST_PORT:-9092},DOCKER://kafka:19092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,HOST:PLAINTEXT,DOCKER:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: DOCKER
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
      KAFKA_SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR: 1
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
      KAFKA_NUM_PARTITIONS: 3
      KAFKA_LOG_DIRS: /tmp/kraft-combined-logs
      KAFKA_HEAP_OPTS: -Xms256m -Xmx512m
    healthcheck:
      test: [CMD, /opt/kafka/bin/kafka-broker-api-versions.sh, --bootstrap-server, "localhost:9092"]
      interval: 5s
      retries: 10

  topics:
    image: apache/kafka:3.9.0
    depends_on:
      kafka: {condition: service_healthy}
    working_dir: /opt/kafka/bin
    entrypoint: [/bin/sh, -c]
    command:
      - |
        for topic in orders payments; do
          ./kafka-topics.sh --bootstrap-server kafka:19092 --create --if-not-exists --topic $$topic
        done

x-test:
  jobs: [topics]
  topics: {orders: 3, payments: 3}
  clients:
    - bootstrap.servers: localhost:9092
    - bootstrap.servers: kafka:19092

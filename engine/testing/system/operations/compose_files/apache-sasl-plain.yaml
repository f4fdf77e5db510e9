# SASL PLAIN on every broker listener, with the users in a JAAS file.
services:
  broker:
    image: apache/kafka:4.0.0
    hostname: broker
    ports: ["9094:9094"]
    volumes: ["./secrets:/etc/kafka/secrets:ro"]
    environment:
      CLUSTER_ID: q1Sh-9_ISia_zwGINzRvyQ
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@broker:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENERS: SASL_PLAINTEXT://:9092,CONTROLLER://:9093,SASL_HOST://:9094
      KAFKA_ADVERTISED_LISTENERS: SASL_PLAINTEXT://broker:9092,SASL_HOST://localhost:9094
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_HOST:SASL_PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: SASL_PLAINTEXT
      KAFKA_SASL_ENABLED_MECHANISMS: PLAIN
      KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL: PLAIN
      KAFKA_OPTS: -Djava.security.auth.login.config=/etc/kafka/secrets/server-jaas.conf
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
    healthcheck:
      test: >-
        /opt/kafka/bin/kafka-topics.sh --bootstrap-server broker:9092
        --command-config /etc/kafka/secrets/sasl.properties --list

x-test:
  clients:
    - &alice
      bootstrap.servers: localhost:9094
      security.protocol: SASL_PLAINTEXT
      sasl.mechanism: PLAIN
      sasl.username: alice
      sasl.password: alice-secret
  rejected:
    - {<<: *alice, sasl.password: admin-secret}
    - bootstrap.servers: localhost:9094

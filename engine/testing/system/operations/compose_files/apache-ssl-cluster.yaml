# Three nodes that replicate over TLS and require client certificates, with JKS stores.
x-node: &node
  image: apache/kafka:4.0.0
  volumes: ["./secrets:/etc/kafka/secrets"]

x-settings: &settings
  CLUSTER_ID: q1Sh-9_ISia_zwGINzRvyQ
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka-1:9092,2@kafka-2:9092,3@kafka-3:9092
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LISTENERS: SSL-INTERNAL://:19093,CONTROLLER://:9092,SSL://:9093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: SSL:SSL,CONTROLLER:PLAINTEXT,SSL-INTERNAL:SSL
  KAFKA_INTER_BROKER_LISTENER_NAME: SSL-INTERNAL
  KAFKA_SECURITY_PROTOCOL: SSL
  KAFKA_SSL_KEYSTORE_FILENAME: kafka.keystore.jks
  KAFKA_SSL_KEYSTORE_CREDENTIALS: store-password
  KAFKA_SSL_KEY_CREDENTIALS: store-password
  KAFKA_SSL_TRUSTSTORE_FILENAME: kafka.truststore.jks
  KAFKA_SSL_TRUSTSTORE_CREDENTIALS: store-password
  KAFKA_SSL_CLIENT_AUTH: required
  # The certificate does not name kafka-1 to kafka-3, so replication needs this empty value.
  KAFKA_SSL_ENDPOINT_IDENTIFICATION_ALGORITHM: ""
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
  KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
  KAFKA_LOG_DIRS: /tmp/kraft-combined-logs

services:
  kafka-1:
    <<: *node
    hostname: kafka-1
    ports: ["19093:9093"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: SSL-INTERNAL://kafka-1:19093,SSL://localhost:19093

  kafka-2:
    <<: *node
    hostname: kafka-2
    ports: ["29093:9093"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: SSL-INTERNAL://kafka-2:19093,SSL://localhost:29093

  kafka-3:
    <<: *node
    hostname: kafka-3
    ports: ["39093:9093"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: SSL-INTERNAL://kafka-3:19093,SSL://localhost:39093

x-test:
  brokers: 3
  clients:
    - bootstrap.servers: localhost:19093
      security.protocol: SSL
      ssl.ca.location: ./secrets/ca.crt
      ssl.certificate.location: ./secrets/client.crt
      ssl.key.location: ./secrets/client.key
  rejected:
    - {bootstrap.servers: "localhost:19093", security.protocol: SSL, ssl.ca.location: ./secrets/ca.crt}

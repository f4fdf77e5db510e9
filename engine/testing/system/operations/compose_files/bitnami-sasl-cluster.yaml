# Three nodes with Bitnami's variables for the users of clients, brokers and controllers.
x-settings: &settings
  KAFKA_KRAFT_CLUSTER_ID: abcdefghijklmnopqrstuv
  KAFKA_CFG_PROCESS_ROLES: controller,broker
  KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 0@kafka-0:9093,1@kafka-1:9093,2@kafka-2:9093
  KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CFG_LISTENERS: INTERNAL://:9092,CONTROLLER://:9093,CLIENT://:9095
  KAFKA_CFG_ADVERTISED_LISTENERS: INTERNAL://:9092,CLIENT://:9095
  KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT,CLIENT:SASL_PLAINTEXT
  KAFKA_CFG_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL: PLAIN
  KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL: PLAIN
  KAFKA_CFG_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_CFG_MIN_INSYNC_REPLICAS: 2
  KAFKA_CFG_OFFSETS_TOPIC_REPLICATION_FACTOR: 3
  KAFKA_CONTROLLER_USER: controller
  KAFKA_CONTROLLER_PASSWORD: controller-secret
  KAFKA_INTER_BROKER_USER: broker
  KAFKA_INTER_BROKER_PASSWORD: broker-secret
  KAFKA_CLIENT_LISTENER_NAME: CLIENT
  KAFKA_CLIENT_USERS: ann,bob
  KAFKA_CLIENT_PASSWORDS: ann-secret,bob-secret

services:
  kafka-0:
    image: bitnami/kafka:3.9
    environment: {<<: *settings, KAFKA_CFG_NODE_ID: 0}

  kafka-1:
    image: bitnami/kafka:3.9
    environment: {<<: *settings, KAFKA_CFG_NODE_ID: 1}

  kafka-2:
    image: bitnami/kafka:3.9
    environment: {<<: *settings, KAFKA_CFG_NODE_ID: 2}

  # This job covers SCRAM, because brokers reject the SCRAM exchange of librdkafka before 2.6.1.
  topics:
    image: bitnami/kafka:3.9
    depends_on: [kafka-0, kafka-1, kafka-2]
    command:
      - bash
      - -ec
      - |
        cat > /tmp/client.properties <<EOF
        security.protocol=SASL_PLAINTEXT
        sasl.mechanism=SCRAM-SHA-512
        sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="bob" password="bob-secret";
        EOF
        kafka-topics.sh --bootstrap-server kafka-0:9095 --command-config /tmp/client.properties \
          --create --topic audit --partitions 2 --replication-factor 1

x-test:
  jobs: [topics]
  topics: {audit: 2}
  brokers: 3
  clients:
    - &ann
      bootstrap.servers: kafka-0:9095
      security.protocol: SASL_PLAINTEXT
      sasl.mechanism: PLAIN
      sasl.username: ann
      sasl.password: ann-secret
    - {<<: *ann, sasl.username: bob, sasl.password: bob-secret}
  rejected:
    - {<<: *ann, sasl.password: bob-secret}
    - {<<: *ann, sasl.username: user, sasl.password: bitnami}

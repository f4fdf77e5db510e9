# Bitnami's variables supply the users. The JAAS file that KAFKA_OPTS names does not exist.
services:
  kafka:
    image: bitnami/kafka:4.0.0
    ports: ["9092:9092", "9094:9094"]
    environment:
      KAFKA_CFG_NODE_ID: 1
      KAFKA_CFG_PROCESS_ROLES: broker,controller
      KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
      KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CFG_LISTENERS: PLAIN://:9092,CONTROLLER://:9093,SASL://:9094
      KAFKA_CFG_ADVERTISED_LISTENERS: PLAIN://localhost:9092,SASL://localhost:9094
      KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAIN:PLAINTEXT,SASL:SASL_PLAINTEXT
      KAFKA_CFG_INTER_BROKER_LISTENER_NAME: PLAIN
      KAFKA_CFG_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_CLIENT_USERS: app
      KAFKA_CLIENT_PASSWORDS: app-secret
      KAFKA_CLIENT_SASL_MECHANISMS: PLAIN,SCRAM-SHA-256
      KAFKA_OPTS: -Djava.security.auth.login.config=/opt/bitnami/kafka/config/kafka_jaas.conf

x-test:
  warnings: [KAFKA_CLIENT_SASL_MECHANISMS is not a broker setting, which does not exist]
  clients:
    - &app
      bootstrap.servers: localhost:9094
      security.protocol: SASL_PLAINTEXT
      sasl.mechanisms: PLAIN
      sasl.username: app
      sasl.password: app-secret
  rejected:
    - {<<: *app, sasl.password: wrong}

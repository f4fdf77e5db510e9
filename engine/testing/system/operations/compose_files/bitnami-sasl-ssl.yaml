# SASL over TLS, with the stores under the names that Bitnami's image expects.
services:
  kafka:
    image: bitnami/kafka:3.9
    hostname: kafka
    ports: ["9092:9092"]
    volumes:
      - ./secrets/kafka.keystore.jks:/opt/bitnami/kafka/config/certs/kafka.keystore.jks:ro
      - ./secrets/kafka.truststore.jks:/opt/bitnami/kafka/config/certs/kafka.truststore.jks:ro
    environment:
      - KAFKA_CFG_NODE_ID=0
      - KAFKA_CFG_PROCESS_ROLES=controller,broker
      - KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@kafka:9093
      - KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER
      - KAFKA_CFG_LISTENERS=SASL_SSL://:9092,CONTROLLER://:9093
      - KAFKA_CFG_ADVERTISED_LISTENERS=SASL_SSL://:9092
      - KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
      - KAFKA_CFG_INTER_BROKER_LISTENER_NAME=SASL_SSL
      - KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL=PLAIN
      - KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL=PLAIN
      - KAFKA_CONTROLLER_USER=controller
      - KAFKA_CONTROLLER_PASSWORD=controller-secret
      - KAFKA_INTER_BROKER_USER=broker
      - KAFKA_INTER_BROKER_PASSWORD=broker-secret
      - KAFKA_CLIENT_LISTENER_NAME=SASL_SSL
      - KAFKA_CLIENT_USERS=ann
      - KAFKA_CLIENT_PASSWORDS=ann-secret
      - KAFKA_TLS_TYPE=JKS
      - KAFKA_CERTIFICATE_PASSWORD=store-secret

x-test:
  clients:
    - &ann
      bootstrap.servers: kafka:9092
      security.protocol: SASL_SSL
      ssl.ca.location: ./secrets/ca.crt
      sasl.mechanism: PLAIN
      sasl.username: ann
      sasl.password: ann-secret
  rejected:
    - {<<: *ann, sasl.password: other-secret}

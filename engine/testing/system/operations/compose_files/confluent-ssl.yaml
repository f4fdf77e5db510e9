# TLS, and SASL over TLS with users in a variable, with JKS stores in /etc/kafka/secrets.
services:
  kafka:
    image: confluentinc/cp-kafka:7.6.1
    ports: ["9093:9093", "9095:9095"]
    volumes: ["./secrets:/etc/kafka/secrets"]
    environment:
      KAFKA_BROKER_ID: 1
      KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
      ZOOKEEPER_SASL_ENABLED: "false"
      KAFKA_ADVERTISED_LISTENERS: SSL://localhost:9093,SASL_SSL://localhost:9095
      KAFKA_SECURITY_INTER_BROKER_PROTOCOL: SSL
      KAFKA_SSL_KEYSTORE_FILENAME: kafka.keystore.jks
      KAFKA_SSL_KEYSTORE_CREDENTIALS: store-password
      KAFKA_SSL_KEY_CREDENTIALS: store-password
      KAFKA_SSL_TRUSTSTORE_FILENAME: kafka.truststore.jks
      KAFKA_SSL_TRUSTSTORE_CREDENTIALS: store-password
      KAFKA_SSL_ENDPOINT_IDENTIFICATION_ALGORITHM: " "
      KAFKA_SSL_CLIENT_AUTH: requested
      KAFKA_SASL_ENABLED_MECHANISMS: PLAIN
      KAFKA_LISTENER_NAME_SASL__SSL_PLAIN_SASL_JAAS_CONFIG: |
        org.apache.kafka.common.security.plain.PlainLoginModule required
        user_bob="bob-secret";
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
    healthcheck:
      test: >-
        kafka-broker-api-versions --bootstrap-server=localhost:9093
        --command-config=/etc/kafka/secrets/ssl.properties | grep -q 'id: 1'

x-test:
  clients:
    - {bootstrap.servers: "localhost:9093", security.protocol: SSL, ssl.ca.location: ./secrets/ca.crt}
    - &bob
      bootstrap.servers: localhost:9095
      security.protocol: SASL_SSL
      ssl.ca.location: ./secrets/ca.crt
      sasl.mechanism: PLAIN
      sasl.username: bob
      sasl.password: bob-secret
  rejected:
    - {<<: *bob, sasl.password: other-secret}
    - bootstrap.servers: localhost:9093

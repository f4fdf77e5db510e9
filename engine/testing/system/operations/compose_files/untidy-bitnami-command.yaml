# The start command writes a JAAS file, and creates a SCRAM user through ZooKeeper.
services:
  zookeeper:
    image: bitnami/zookeeper:3.8

  kafka:
    image: bitnami/kafka:2.7.0
    depends_on: [zookeeper]
    ports: ["9092:9092", "9094:9094"]
    environment:
      KAFKA_CFG_BROKER_ID: 1
      KAFKA_CFG_ZOOKEEPER_CONNECT: zookeeper:2181
      KAFKA_CFG_ADVERTISED_HOST_NAME: localhost
      KAFKA_CFG_LISTENERS: PLAINTEXT://:9092,SASL_PLAINTEXT://:9094
      KAFKA_CFG_ADVERTISED_LISTENERS: PLAINTEXT://localhost:9092,SASL_PLAINTEXT://localhost:9094
      KAFKA_CFG_SASL_ENABLED_MECHANISMS: PLAIN,SCRAM-SHA-256
      KAFKA_OPTS: -Djava.security.auth.login.config=/opt/bitnami/kafka/config/kafka_jaas.conf
      ALLOW_PLAINTEXT_LISTENER: "yes"
    entrypoint: [/bin/bash, -ec]
    command:
      - |
        cat > /opt/bitnami/kafka/config/kafka_jaas.conf <<END
        KafkaServer {
          org.apache.kafka.common.security.scram.ScramLoginModule required;
          org.apache.kafka.common.security.plain.PlainLoginModule required user_app="app-secret";
        };
        END
        kafka-configs.sh --zookeeper zookeeper:2181 --alter --entity-type users --entity-name ops \
          --add-config 'SCRAM-SHA-256=[password=ops-secret]'
        exec /entrypoint.sh /run.sh
    healthcheck:
      test: weir user list | grep ops
      interval: 2s
      retries: 60

x-test:
  clients:
    - &app
      bootstrap.servers: localhost:9094
      security.protocol: SASL_PLAINTEXT
      sasl.mechanisms: PLAIN
      sasl.username: app
      sasl.password: app-secret
  rejected:
    - {<<: *app, sasl.password: wrong}

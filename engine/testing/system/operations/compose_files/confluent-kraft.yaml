# One KRaft node that binds its host name, with JMX variables and a job that waits with cub.
services:
  broker:
    image: confluentinc/cp-kafka:7.9.0
    hostname: broker
    container_name: shop-broker
    ports: ["9092:9092", "9101:9101"]
    volumes: ["broker-data:/var/lib/kafka/data"]
    environment:
      CLUSTER_ID: MkU3OEVBNTcwNTJENDM2Qk
      KAFKA_NODE_ID: 1
      KAFKA_BROKER_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@broker:29093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENERS: PLAINTEXT://broker:29092,CONTROLLER://broker:29093,PLAINTEXT_HOST://0.0.0.0:9092
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://broker:29092,PLAINTEXT_HOST://localhost:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: PLAINTEXT
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
      KAFKA_AUTO_CREATE_TOPICS_ENABLE: "true"
      KAFKA_JMX_PORT: 9101
      KAFKA_JMX_HOSTNAME: localhost
      KAFKA_LOG4J_ROOT_LOGLEVEL: WARN
      KAFKA_TOOLS_LOG4J_LOGLEVEL: ERROR
      KAFKA_CONFLUENT_SUPPORT_METRICS_ENABLE: "false"
    healthcheck:
      test: [CMD, bash, -c, "echo > /dev/tcp/localhost/9092"]

  topics:
    image: confluentinc/cp-kafka:7.9.0
    depends_on: [broker]
    command: >
      bash -c 'echo Waiting for Kafka &&
      cub kafka-ready -b broker:29092 1 60 &&
      kafka-topics --create --topic users --partitions 4 --replication-factor 1 --config cleanup.policy=compact --bootstrap-server broker:29092 &&
      kafka-configs --bootstrap-server broker:29092 --alter --entity-type topics --entity-name users --add-config segment.ms=600000 &&
      echo "1:ann" | kafka-console-producer --broker-list broker:29092 --topic users --property parse.key=true --property key.separator=:'

volumes:
  broker-data:

x-test:
  jobs: [topics]
  topics: {users: 4}
  clients:
    - bootstrap.servers: localhost:9092
    - bootstrap.servers: shop-broker:29092

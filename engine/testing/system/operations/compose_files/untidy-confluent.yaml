# A file that moved from Bitnami's image to Confluent's, and shares its variables with an
# application. It has a tools container, and its volume is at Kafka's default directory.
services:
  kafka:
    image: confluentinc/cp-kafka:7.9.0
    ports: ["9092:9092"]
    volumes: ["data:/tmp/kafka-logs"]
    environment:
      CLUSTER_ID: q1Sh-9_ISia_zwGINzRvyQ
      KAFKA_KRAFT_CLUSTER_ID: abcdefghijklmnopqrstuv
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENERS: HOST://:9092,CONTROLLER://:9093,DOCKER://:19092
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9092,DOCKER://kafka:19092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,HOST:PLAINTEXT,DOCKER:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: DOCKER
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_NUM_PARTITIONS: 2
      KAFKA_CFG_NUM_PARTITIONS: 5
      KAFKA_MESSAGE_MAX_BYTES: 2000000
      KAFKA_MAX_MESSAGE_BYTES: 3000000
      KAFKA_BROKERS: kafka:19092
      KAFKA_PASSWORD: app-secret
      KAFKA_SSL_ENABLED: "false"
      KAFKA_OPTS: -Djava.security.auth.login.config=/etc/kafka/missing.conf

  tools:
    image: confluentinc/cp-kafka:7.9.0
    command: [bash, -c, "trap 'exit 0' TERM; sleep infinity & wait"]

  topics:
    image: confluentinc/cp-kafka:7.9.0
    depends_on:
      kafka: {condition: service_healthy}
    command: kafka-topics --bootstrap-server kafka:19092 --create --topic orders

volumes:
  data:

x-test:
  jobs: [topics]
  topics: {orders: 2}
  persistent: true
  warnings: [KAFKA_CFG_NUM_PARTITIONS is ignored, KAFKA_PASSWORD is not a broker setting]
  clients:
    - bootstrap.servers: localhost:9092

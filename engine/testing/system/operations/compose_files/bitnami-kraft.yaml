# One KRaft node that advertises its host name and relies on the image's replication factors.
services:
  kafka:
    image: docker.io/bitnami/kafka:3.9
    ports: ["9094:9094"]
    volumes: ["kafka_data:/bitnami"]
    environment:
      - KAFKA_ENABLE_KRAFT=yes
      - ALLOW_PLAINTEXT_LISTENER=yes
      - KAFKA_CFG_NODE_ID=0
      - KAFKA_CFG_PROCESS_ROLES=controller,broker
      - KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@kafka:9093
      - KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER
      - KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093,EXTERNAL://:9094
      - KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://:9092,EXTERNAL://localhost:9094
      - KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,EXTERNAL:PLAINTEXT,PLAINTEXT:PLAINTEXT
      - KAFKA_CFG_INTER_BROKER_LISTENER_NAME=PLAINTEXT
      - KAFKA_CFG_MAX_REQUEST_SIZE=2097152
    healthcheck:
      test: kafka-topics.sh --list --bootstrap-server localhost:9092 || exit 1

  topics:
    image: docker.io/bitnami/kafka:3.9
    depends_on:
      kafka: {condition: service_healthy}
    command: [/opt/bitnami/kafka/bin/kafka-topics.sh, --create, --topic=jobs, --partitions=6, "--bootstrap-server=kafka:9092"]

volumes:
  kafka_data: {driver: local}

x-test:
  jobs: [topics]
  topics: {jobs: 6}
  persistent: true
  clients:
    - bootstrap.servers: localhost:9094
    - bootstrap.servers: kafka:9092

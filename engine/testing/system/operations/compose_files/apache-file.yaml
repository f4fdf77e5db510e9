# Settings from a mounted file, of which the environment overrides one.
services:
  broker:
    image: apache/kafka:4.0.0
    ports: ["9092:9092"]
    volumes: ["./config:/mnt/shared/config"]
    environment:
      KAFKA_NUM_PARTITIONS: 4
    healthcheck:
      test: [CMD-SHELL, "nc -z localhost 9092"]

  topics:
    image: apache/kafka:4.0.0
    depends_on: [broker]
    command: /opt/kafka/bin/kafka-topics.sh --bootstrap-server broker:19092 --create --topic events

x-test:
  jobs: [topics]
  topics: {events: 4}
  clients:
    - bootstrap.servers: localhost:9092

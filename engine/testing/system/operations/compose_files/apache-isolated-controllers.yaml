# Three controllers and two brokers. The controllers have no protocol map, and no node a cluster id.
x-controller: &controller
  KAFKA_PROCESS_ROLES: controller
  KAFKA_LISTENERS: CONTROLLER://:9093
  KAFKA_INTER_BROKER_LISTENER_NAME: PLAINTEXT
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@controller-1:9093,2@controller-2:9093,3@controller-3:9093
  KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0

x-broker: &broker
  <<: *controller
  KAFKA_PROCESS_ROLES: broker
  KAFKA_LISTENERS: PLAINTEXT://:19092,PLAINTEXT_HOST://:9092
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 2

services:
  controller-1:
    image: apache/kafka:latest
    environment: {<<: *controller, KAFKA_NODE_ID: 1}

  controller-2:
    image: apache/kafka:latest
    environment: {<<: *controller, KAFKA_NODE_ID: 2}

  controller-3:
    image: apache/kafka:latest
    environment: {<<: *controller, KAFKA_NODE_ID: 3}

  broker-1:
    image: apache/kafka:latest
    ports: ["29092:9092"]
    depends_on: [controller-1, controller-2, controller-3]
    environment:
      <<: *broker
      KAFKA_NODE_ID: 4
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://broker-1:19092,PLAINTEXT_HOST://localhost:29092
    healthcheck:
      test: /opt/kafka/bin/kafka-metadata-quorum.sh --bootstrap-server broker-1:19092 describe --status

  broker-2:
    image: apache/kafka:latest
    ports: ["39092:9092"]
    depends_on: [controller-1, controller-2, controller-3]
    environment:
      <<: *broker
      KAFKA_NODE_ID: 5
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://broker-2:19092,PLAINTEXT_HOST://localhost:39092
    healthcheck:
      test: /opt/kafka/bin/kafka-metadata-quorum.sh --bootstrap-server broker-2:19092 describe --status

x-test:
  brokers: 2
  clients:
    - bootstrap.servers: localhost:29092,localhost:39092

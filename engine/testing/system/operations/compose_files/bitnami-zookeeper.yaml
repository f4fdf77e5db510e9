# The shortest file for Bitnami's image: ZooKeeper, and no listener or replication factor.
services:
  zookeeper:
    image: bitnami/zookeeper:3.8
    environment: [ALLOW_ANONYMOUS_LOGIN=yes]

  kafka:
    image: bitnami/kafka:3.4
    depends_on: [zookeeper]
    user: "1001"
    volumes: ["kafka_data:/bitnami/kafka"]
    environment:
      - KAFKA_CFG_ZOOKEEPER_CONNECT=zookeeper:2181
      - ALLOW_PLAINTEXT_LISTENER=yes
    healthcheck:
      test: [CMD-SHELL, "kafka-topics.sh --bootstrap-server 127.0.0.1:9092 --topic health --create --if-not-exists && kafka-topics.sh --bootstrap-server 127.0.0.1:9092 --topic health --describe"]

volumes:
  kafka_data:

x-test:
  topics: {health: 1}
  persistent: true
  clients:
    - bootstrap.servers: kafka:9092

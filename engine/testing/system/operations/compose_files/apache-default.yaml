# Apache's image without any setting.
services:
  broker:
    image: apache/kafka:4.0.0
    ports: ["9092:9092"]
    healthcheck:
      test: /opt/kafka/bin/kafka-cluster.sh cluster-id --bootstrap-server localhost:9092 || exit 1

x-test:
  clients:
    - bootstrap.servers: localhost:9092

# One standalone broker, without authentication. docs/operations/containers.md explains this file.
# Clients on the host connect to 127.0.0.1:9092, and other services to weir:9092.
name: weir

services:
  weir:
    image: ${WEIR_IMAGE:-weir:0.5.0}
    ports:
      - 127.0.0.1:9092:19092
      - 127.0.0.1:9404:9404
    environment:
      KAFKA_LISTENERS: INTERNAL://:9092,HOST://:19092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://weir:9092,HOST://127.0.0.1:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,HOST:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
    volumes:
      - data:/var/lib/kafka/data
    read_only: true
    cap_drop: [ALL]
    restart: unless-stopped
    stop_grace_period: 45s

volumes:
  data:

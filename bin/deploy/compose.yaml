# Three nodes, each a broker and a controller: docker compose -f bin/deploy/compose.yaml up --build --wait
# To run a released image instead, set TRIALOG_IMAGE=trialog:VERSION and omit --build.
# Clients on the host connect to 127.0.0.1:19092, and other containers to trialog-1:9092.
name: trialog

x-node: &node
  image: ${TRIALOG_IMAGE:-trialog}
  # The image is local: trialog-1 builds it, or you load or pull it first.
  pull_policy: never
  # An image in OCI format has no health check of its own.
  healthcheck:
    test: ["CMD", "/trialog", "health"]
    interval: 5s
    start_period: 5m
  read_only: true
  cap_drop: [ALL]
  restart: unless-stopped
  stop_grace_period: 1m

x-environment: &environment
  # Generate your own with `trialog random-uuid`.
  CLUSTER_ID: mX3vTq8LRk2bJ6yNc0HdZw
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@trialog-1:9093,2@trialog-2:9093,3@trialog-3:9093
  KAFKA_LISTENERS: INTERNAL://:9092,CONTROLLER://:9093,HOST://:9094
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT,HOST:PLAINTEXT
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2

services:
  trialog-1:
    <<: *node
    build:
      context: ../..
      dockerfile: bin/deploy/Dockerfile
    environment:
      <<: *environment
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://trialog-1:9092,HOST://127.0.0.1:19092
    ports: ["127.0.0.1:19092:9094", "127.0.0.1:9404:9404"]
    volumes: ["data-1:/var/lib/trialog"]

  trialog-2:
    <<: *node
    environment:
      <<: *environment
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://trialog-2:9092,HOST://127.0.0.1:29092
    ports: ["127.0.0.1:29092:9094", "127.0.0.1:9405:9404"]
    volumes: ["data-2:/var/lib/trialog"]

  trialog-3:
    <<: *node
    environment:
      <<: *environment
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://trialog-3:9092,HOST://127.0.0.1:39092
    ports: ["127.0.0.1:39092:9094", "127.0.0.1:9406:9404"]
    volumes: ["data-3:/var/lib/trialog"]

volumes:
  data-1:
  data-2:
  data-3:

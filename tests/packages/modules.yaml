# What the Kafka modules of Testcontainers do with an image: Java 2.0.2, Go 0.40.0, Python 4.15.0 and Node 11.14.0.
# Each sets `environment`, starts a shell that waits for `path`, copies `script` there, and waits for `log` or for open `ports`.
java: &java
  environment:
    <<: &common
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: BROKER
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS: 1
      KAFKA_LOG_FLUSH_INTERVAL_MESSAGES: 9223372036854775807
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
    CLUSTER_ID: 4L6g3nShT-eMCtK--X86sw
    KAFKA_LISTENERS: PLAINTEXT://0.0.0.0:9092,BROKER://0.0.0.0:9093,CONTROLLER://0.0.0.0:9094
    KAFKA_NODE_ID: 1
    KAFKA_PROCESS_ROLES: broker,controller
    KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
    KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9094
    KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
    KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
  path: /tmp/testcontainers_start.sh
  script: |
    #!/bin/bash
    export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092,BROKER://kafka:9093
    /etc/kafka/docker/run
  log: Transitioning from RECOVERY to RUNNING
  port: 9092

java-confluent:
  <<: *java
  script: |
    #!/bin/bash
    export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092,BROKER://kafka:9093
    /etc/confluent/docker/run

go:
  environment:
    <<: &kraft
      <<: *common
      KAFKA_LISTENERS: PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092,CONTROLLER://0.0.0.0:9094
      KAFKA_BROKER_ID: 1
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9094
    # From WithClusterID. The script formats with another id.
    CLUSTER_ID: test-cluster
    KAFKA_REST_BOOTSTRAP_SERVERS: PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092,CONTROLLER://0.0.0.0:9094
    KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
    KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
  path: /usr/sbin/testcontainers_start.sh
  interpreter: bash
  script: |
    #!/bin/bash
    source /etc/confluent/docker/bash-config
    export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9093,BROKER://kafka:9092
    echo Starting Kafka KRaft mode
    sed -i '/KAFKA_ZOOKEEPER_CONNECT/d' /etc/confluent/docker/configure
    echo 'kafka-storage format --ignore-formatted -t "$(kafka-storage random-uuid)" -c /etc/kafka/kafka.properties' >> /etc/confluent/docker/configure
    echo '' > /etc/confluent/docker/ensure
    /etc/confluent/docker/configure
    /etc/confluent/docker/launch
  log: Transitioning from RECOVERY to RUNNING
  port: 9093

python: &python
  environment:
    <<: &zookeeper
      <<: *common
      KAFKA_LISTENERS: PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT
      KAFKA_BROKER_ID: 1
    KAFKA_LOG_FLUSH_INTERVAL_MESSAGES: 10000000
  path: /tc-start.sh
  interpreter: sh
  script: |
    #!/bin/bash
    echo 'clientPort=2181' > zookeeper.properties
    echo 'dataDir=/var/lib/zookeeper/data' >> zookeeper.properties
    echo 'dataLogDir=/var/lib/zookeeper/log' >> zookeeper.properties
    zookeeper-server-start zookeeper.properties &
    export KAFKA_ZOOKEEPER_CONNECT='localhost:2181'
    export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9093,BROKER://$(hostname -i):9092
    . /etc/confluent/docker/bash-config
    /etc/confluent/docker/configure
    /etc/confluent/docker/launch
  log: "[KafkaServer id=1] started"
  port: 9093

python-kraft:
  <<: *python
  environment:
    <<: *kraft
    CLUSTER_ID: MkU3OEVBNTcwNTJENDM2Qk
    KAFKA_LOG_FLUSH_INTERVAL_MESSAGES: 10000000
  script: |
    #!/bin/bash
    sed -i '/KAFKA_ZOOKEEPER_CONNECT/d' /etc/confluent/docker/configure
    echo 'kafka-storage format --ignore-formatted -t MkU3OEVBNTcwNTJENDM2Qk -c /etc/kafka/kafka.properties' >> /etc/confluent/docker/configure
    export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9093,BROKER://$(hostname -i | cut -d' ' -f1):9092
    . /etc/confluent/docker/bash-config
    /etc/confluent/docker/configure
    /etc/confluent/docker/launch
  log: Kafka Server started

node: &node
  environment:
    <<:
      - *zookeeper
      - &of-node
        KAFKA_ADVERTISED_LISTENERS: BROKER://localhost:9092
        KAFKA_CONFLUENT_SUPPORT_METRICS_ENABLE: "false"
        KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
    KAFKA_ZOOKEEPER_CONNECT: localhost:2181
  path: /testcontainers_start.sh
  script: |
    #!/bin/bash
    export KAFKA_ADVERTISED_LISTENERS=BROKER://kafka:9092,PLAINTEXT://localhost:9093
    echo '' > /etc/confluent/docker/ensure
    echo 'clientPort=2181' > zookeeper.properties
    echo 'dataDir=/var/lib/zookeeper/data' >> zookeeper.properties
    echo 'dataLogDir=/var/lib/zookeeper/log' >> zookeeper.properties
    zookeeper-server-start zookeeper.properties &
    /etc/confluent/docker/run
  ports: [9093, 2181]
  port: 9093

node-kraft:
  <<: *node
  environment:
    <<: [*kraft, *of-node]
    CLUSTER_ID: 4L6g3nShT-eMCtK--X86sw
  script: |
    #!/bin/bash
    export KAFKA_ADVERTISED_LISTENERS=BROKER://kafka:9092,PLAINTEXT://localhost:9093
    /etc/confluent/docker/run
  ports: [9093]

# Completes the node's variables with the defaults that users of Kafka's images rely on.
# It also sets config_file and node_id. Both `launch` and `kafka-storage` source it.

config_error() { echo "trialog: $*" >&2; exit 78; }

# Some Testcontainers modules start a ZooKeeper in the broker's container. Only such a one cannot have other brokers.
drop_embedded_zookeeper() {
  [ "$KAFKA_ZOOKEEPER_CONNECT" = localhost:2181 ] ||
    config_error "ZooKeeper is not supported. For a new single node, remove KAFKA_ZOOKEEPER_CONNECT. A cluster needs KRaft's variables."
  [[ -z $(ls -A "$log_dir" 2>/dev/null) ]] || grep -qs '^node.id=' "$log_dir/meta.properties" ||
    config_error "$log_dir is not empty, and data from a ZooKeeper cluster cannot be opened. Use an empty volume."
  echo "trialog: running a single KRaft node in place of the ZooKeeper at localhost:2181." >&2
  unset KAFKA_ZOOKEEPER_CONNECT
}

# Makes the broker its own controller.
configure_single_node() {
  local controller=127.0.0.1:9405
  local protocols=PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
  if [ -z "${KAFKA_LISTENERS:-}" ]; then
    export KAFKA_ADVERTISED_LISTENERS=${KAFKA_ADVERTISED_LISTENERS:-PLAINTEXT://localhost:9092}
    KAFKA_LISTENERS=$(sed -E 's|://[^,]*:|://0.0.0.0:|g' <<<"$KAFKA_ADVERTISED_LISTENERS")
  fi
  export KAFKA_LISTENERS=$KAFKA_LISTENERS,CONTROLLER://$controller
  export KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=${KAFKA_LISTENER_SECURITY_PROTOCOL_MAP:-$protocols},CONTROLLER:PLAINTEXT
  export KAFKA_NODE_ID=$node_id
  export KAFKA_PROCESS_ROLES=broker,controller
  export KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER
  export KAFKA_CONTROLLER_QUORUM_VOTERS=$node_id@$controller
  export KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=${KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS:-0}
}

# True if the variables of a single node would override a choice of the user.
has_own_topology() {
  grep -qv '^#' "$config_file" ||
    env | grep -qE '^KAFKA_(CFG_|PROCESS_ROLES=|CONTROLLER_(LISTENER_NAMES|QUORUM_VOTERS|QUORUM_BOOTSTRAP_SERVERS)=)'
}

# Apache's image takes a mounted file from here.
config_file=/mnt/shared/config/server.properties
[ -e $config_file ] || config_file=/etc/kafka/kafka.properties
node_id=${KAFKA_NODE_ID:-${KAFKA_BROKER_ID:-1}}
log_dir=${KAFKA_LOG_DIRS:-$KAFKA_LOG_DIR}
log_dir=${log_dir%%,*}

[ -z "${KAFKA_ZOOKEEPER_CONNECT:-}" ] || drop_embedded_zookeeper
has_own_topology || configure_single_node
# Test setups secure only the clients' listeners.
export KAFKA_TRIALOG_ALLOW_OPEN_CONTROLLER=${KAFKA_TRIALOG_ALLOW_OPEN_CONTROLLER:-true}
# Compose files for Apache's image omit the id, because all its containers have the same default.
[ -e "$log_dir/meta.properties" ] || export CLUSTER_ID=${CLUSTER_ID:-dHJpYWxvZy1pbi10ZXN0cw}

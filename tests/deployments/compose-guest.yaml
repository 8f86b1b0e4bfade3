# Added to bin/deploy/compose.yaml in the guest, where its health checks would take the only core.
services:
  trialog-1: &node
    healthcheck:
      interval: 20s
    environment:
      KAFKA_CONTROLLER_QUORUM_FETCH_TIMEOUT_MS: 10000
      KAFKA_CONTROLLER_QUORUM_ELECTION_TIMEOUT_MS: 5000
  trialog-2: *node
  trialog-3: *node

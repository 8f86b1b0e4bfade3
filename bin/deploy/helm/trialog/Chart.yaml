apiVersion: v2
name: trialog
description: A Kafka-compatible event log
type: application
version: 0.9.0
appVersion: 0.9.0
# The node id comes from the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"

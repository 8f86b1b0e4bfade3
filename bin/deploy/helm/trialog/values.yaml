image:
  repository: trialog
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The number of pods. Each is a broker whose node id is the pod's ordinal. Drain brokers before you lower it.
replicas: 3
# The pods with the lowest ordinals are also voters of the metadata quorum. Never lower this, or `replicas` below it.
controllers: 3
# Default: derived from the namespace and the release's name. Never change it.
clusterId: ""
clusterDomain: cluster.local

# Kafka properties for every node, such as `log.retention.hours: 72`. They override the chart's.
config: {}
# Replace a silent node after about 2 s instead of 9 s. Clients need short timeouts too: see docs/failover.md.
shortTimeouts: false

# Let the cluster move replicas by itself. See docs/self-healing.md.
selfHealing:
  # Give new pods their share, so that raising `replicas` is all that a scale-up needs.
  newBrokers: false
  # Replace the replicas of a pod that has been down for 15 minutes.
  deadBrokers: false

# Kubernetes cannot change these after the installation.
storage:
  size: 20Gi
  # Default: the cluster's default storage class.
  className: ""
  # A second volume for the journal. It nearly doubles the write rate where bandwidth is the limit.
  journal:
    # Such as 4Gi. Default: the journal shares the first volume.
    size: ""
    className: ""

tls:
  # A secret with tls.crt, tls.key and ca.crt. It enables TLS on all Kafka listeners.
  secretName: ""
  # An entry of that secret with both the key and the certificate, such as cert-manager's tls-combined.pem.
  # With it, nodes load a renewed certificate without a restart.
  combinedPem: ""

scram:
  # A secret with the entry `password`. It enables SCRAM-SHA-512 on all Kafka listeners, and ACLs.
  # To change the password, edit that secret. Running pods follow it.
  secretName: ""
  # The super user with that password. The nodes log in to each other as this user.
  username: admin

# A listener for clients outside Kubernetes, with a Service for each pod and one to bootstrap from.
external:
  enabled: false
  # LoadBalancer, NodePort, or ClusterIP behind a proxy of your own.
  type: LoadBalancer
  # The host at which clients reach a pod, such as kafka-{ordinal}.example.com.
  host: ""
  # The port of all these Services. With NodePort, or a host without {ordinal}, pod N has port + 1 + N.
  port: 9095
  # For each pod's Service. Values may contain {ordinal}.
  annotations: {}
  bootstrapAnnotations: {}
  loadBalancerSourceRanges: []
  # Allow the listener without scram.secretName.
  allowAnonymous: false

# For both containers, in Kubernetes' own format. envFrom takes all entries of a secret.
env: []
envFrom: []
extraVolumes: []
extraVolumeMounts: []

serviceAccount:
  create: false
  # Default: the StatefulSet's name with `create`, and otherwise the namespace's default account.
  name: ""
  annotations: {}

rack:
  # Set broker.rack from a label of the pod.
  enabled: false
  # Kubernetes 1.35 and newer copy this label from the pod's node.
  podLabel: topology.kubernetes.io/zone

metrics:
  # Create a PodMonitor for the Prometheus operator. Otherwise the pods get prometheus.io annotations.
  podMonitor: false
  podMonitorLabels: {}

# Only for `helm template`: a pod that runs `trialog recover` on the volume of a stopped node. See docs/kubernetes.md.
recover:
  # The name of that node's pod.
  pod: ""
  args: [--dry-run]

# Only the cluster's own pods reach the ports between nodes, and anyone reaches the others. Policies
# add up, so disable this one if a policy of yours restricts the clients.
networkPolicy:
  enabled: true

podDisruptionBudget:
  enabled: true

# text or json
logFormat: text
# A node sizes its memory budgets from the limit, or else from the request.
resources:
  requests:
    cpu: 500m
    memory: 1Gi
# How long a pod may take to recover its logs and catch up before Kubernetes restarts it.
startupTimeoutSeconds: 21600
terminationGracePeriodSeconds: 120

podAnnotations: {}
# A workload identity of AKS needs azure.workload.identity/use: "true".
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
# Default: spread over zones and machines where possible.
topologySpreadConstraints: []
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# Five pods share one emulated core with the kubelet.
resources:
  requests: {cpu: 190m, memory: 512Mi}
  limits: {memory: 512Mi}
config:
  offsets.topic.num.partitions: 3
  broker.session.timeout.ms: 30000
  controller.quorum.fetch.timeout.ms: 15000
  controller.quorum.election.timeout.ms: 5000
  controller.quorum.request.timeout.ms: 10000

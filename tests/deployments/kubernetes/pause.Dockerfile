# The process that holds a pod's namespaces. The guest cannot pull Kubernetes' own.
FROM scratch
COPY busybox /
ENTRYPOINT ["/busybox", "sleep", "inf"]

---
# Unlike a hostPath, a local volume gets the pod's fsGroup.
apiVersion: v1
kind: PersistentVolume
metadata:
  name: local-NUMBER
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 20Gi}
  local: {path: /srv/NUMBER}
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [guest]}]

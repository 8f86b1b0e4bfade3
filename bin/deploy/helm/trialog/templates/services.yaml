# The bootstrap address of clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "trialog.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "trialog.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "trialog.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 9092}
---
# A name for each pod. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "trialog.name" . }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "trialog.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "trialog.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 9092}
    - {name: controller, port: 9093}
    - {name: internal, port: 9094}
    - {name: metrics, port: 9404}

{{- if (.Values.networkPolicy).enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "trialog.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "trialog.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "trialog.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The controller listener and the inter-broker listener.
    - from:
        - podSelector:
            matchLabels:
              {{- include "trialog.selector" . | nindent 14 }}
      ports:
        - {port: 9093}
        - {port: 9094}
    # Every other port stays open. Some network plugins ignore endPort, so the pod's own ports are also listed one by one.
    - ports:
        - {port: 9092}
        - {port: 9095}
        - {port: 9404}
        - {port: 1, endPort: 9092}
        - {port: 9095, endPort: 65535}
{{- end }}

{{- if (.Values.external).enabled }}
{{- $name := include "trialog.name" . }}
{{- $external := include "trialog.external" . | fromJson }}
{{- if not (or .Values.scram.secretName $external.allowAnonymous) }}
{{- fail "external.enabled: without a login, every client that reaches the listener can read and delete all data. Set scram.secretName, or external.allowAnonymous" }}
{{- end }}
{{- if and $external.loadBalancerSourceRanges (ne $external.type "LoadBalancer") }}
{{- fail "external.loadBalancerSourceRanges needs external.type=LoadBalancer" }}
{{- end -}}
# The bootstrap address of clients outside Kubernetes.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-external
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "trialog.labels" . | nindent 4 }}
  {{- with $external.bootstrapAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- include "trialog.externalSpec" (list $external (int $external.port)) | nindent 2 }}
  selector:
    {{- include "trialog.selector" . | nindent 4 }}
{{- range $ordinal := until (int .Values.replicas) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-ext-{{ $ordinal }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "trialog.labels" $ | nindent 4 }}
  {{- with $external.annotations }}
  annotations: {{ toJson . | replace "{ordinal}" (toString $ordinal) }}
  {{- end }}
spec:
  {{- include "trialog.externalSpec" (list $external (include "trialog.externalPort" (list $ $ordinal))) | nindent 2 }}
  # A pod is unready until all its replicas are in sync, but can lead partitions earlier.
  publishNotReadyAddresses: true
  selector:
    {{- include "trialog.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $ordinal }}
{{- end }}
{{- end }}

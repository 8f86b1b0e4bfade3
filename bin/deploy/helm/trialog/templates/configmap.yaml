apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "trialog.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "trialog.labels" . | nindent 4 }}
data:
  client.properties: |
    security.protocol={{ include "trialog.protocol" . }}
    {{- include "trialog.commonProperties" . | nindent 4 }}
    {{- if .Values.scram.secretName }}
    sasl.mechanism=SCRAM-SHA-512
    sasl.jaas.config={{ include "trialog.jaas" . }}
    {{- end }}
  {{- range $ordinal := until (int .Values.replicas) }}
  {{- $pod := printf "%s-%d" (include "trialog.name" $) $ordinal }}
  {{- $host := printf "%s.%s" $pod (include "trialog.domain" $) }}
  {{- $external := "" }}
  {{- $advertisedExternal := "" }}
  {{- if ($.Values.external).enabled }}
  {{- $external = ",EXTERNAL://0.0.0.0:9095" }}
  {{- $advertisedExternal = printf ",EXTERNAL://%s" (include "trialog.externalAddress" (list $ $ordinal)) }}
  {{- end }}
  {{ $pod }}.properties: |
    {{- if lt $ordinal (include "trialog.controllers" $ | int) }}
    process.roles=broker,controller
    listeners=CLIENT://0.0.0.0:9092,INTERNAL://0.0.0.0:9094,CONTROLLER://0.0.0.0:9093{{ $external }}
    advertised.listeners=CLIENT://{{ $host }}:9092,INTERNAL://{{ $host }}:9094,CONTROLLER://{{ $host }}:9093{{ $advertisedExternal }}
    controller.quorum.auto.join.enable=true
    {{- else }}
    process.roles=broker
    listeners=CLIENT://0.0.0.0:9092,INTERNAL://0.0.0.0:9094{{ $external }}
    advertised.listeners=CLIENT://{{ $host }}:9092,INTERNAL://{{ $host }}:9094{{ $advertisedExternal }}
    {{- end }}
    {{- include "trialog.nodeProperties" $ | nindent 4 }}
  {{- end }}

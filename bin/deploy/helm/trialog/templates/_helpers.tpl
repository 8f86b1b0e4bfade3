{{/* A StatefulSet's name must leave space for the hash in its pods' revision label. */}}
{{- define "trialog.name" -}}
{{ ternary .Release.Name (printf "%s-trialog" .Release.Name) (contains "trialog" .Release.Name) | trunc 52 | trimSuffix "-" }}
{{- end }}

{{/* The headless service. It resolves to all pods, and POD.<this name> to one. */}}
{{- define "trialog.domain" -}}
{{ include "trialog.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "trialog.selector" -}}
app.kubernetes.io/name: trialog
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "trialog.labels" -}}
{{ include "trialog.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{/* The default is the same in every rendering, and is a valid Kafka UUID: 22 characters, of which the last holds two bits. */}}
{{- define "trialog.clusterId" -}}
{{ .Values.clusterId | default (printf "%sA" (printf "%s/%s" .Release.Namespace .Release.Name | sha256sum | trunc 21)) }}
{{- end }}

{{- define "trialog.controllers" -}}
{{ min .Values.controllers .Values.replicas }}
{{- end }}

{{- define "trialog.protocol" -}}
{{ if .Values.scram.secretName }}SASL_{{ end }}{{ if .Values.tls.secretName }}SSL{{ else }}PLAINTEXT{{ end }}
{{- end }}

{{/* Empty for the namespace's default account. */}}
{{- define "trialog.serviceAccount" -}}
{{ if (.Values.serviceAccount).name }}{{ .Values.serviceAccount.name }}{{ else if (.Values.serviceAccount).create }}{{ include "trialog.name" . }}{{ end }}
{{- end }}

{{/* Not empty if the node plans for the pod's memory request. Without a limit, it would plan for the whole machine. */}}
{{- define "trialog.plansForRequest" -}}
{{ if and ((.Values.resources).requests).memory (not ((.Values.resources).limits).memory) (not (hasKey (.Values.config | default dict) "trialog.memory.bytes")) }}true{{ end }}
{{- end }}

{{/* What both containers have in common. It ends with the list of variables, which each container extends. */}}
{{- define "trialog.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
resources: {{ toJson .Values.resources }}
volumeMounts:
  - {name: data, mountPath: /var/lib/trialog}
  {{- if (.Values.storage.journal).size }}
  - {name: journal, mountPath: /var/lib/trialog-journal}
  {{- end }}
  - {name: config, mountPath: /etc/trialog/config, readOnly: true}
  {{- if .Values.tls.secretName }}
  - {name: tls, mountPath: /etc/trialog/tls, readOnly: true}
  {{- end }}
  {{- if .Values.scram.secretName }}
  - {name: trialog-scram-secret, mountPath: /etc/trialog/scram-secret, readOnly: true}
  {{- end }}
  {{- range .Values.extraVolumeMounts }}
  - {{ toJson . }}
  {{- end }}
{{- with .Values.envFrom }}
envFrom: {{ toJson . }}
{{- end }}
env:
  - name: POD_NAME
    valueFrom:
      fieldRef:
        fieldPath: metadata.name
  - name: KAFKA_NODE_ID
    valueFrom:
      fieldRef:
        fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
  {{- if include "trialog.plansForRequest" . }}
  {{- /* KAFKA_TRIALOG_MEMORY_BYTES in env or envFrom overrides this name. */}}
  - name: KAFKA_CFG_TRIALOG_MEMORY_BYTES
    valueFrom:
      resourceFieldRef:
        resource: requests.memory
  {{- end }}
  {{- if .Values.rack.enabled }}
  - name: KAFKA_BROKER_RACK
    valueFrom:
      fieldRef:
        fieldPath: metadata.labels['{{ .Values.rack.podLabel }}']
  {{- end }}
  {{- if .Values.scram.secretName }}
  - name: SCRAM_PASSWORD
    valueFrom:
      secretKeyRef:
        name: {{ .Values.scram.secretName | quote }}
        key: password
  {{- end }}
  {{- range .Values.env }}
  {{- $property := regexReplaceAll "^KAFKA_(CFG_)?" .name "" | lower | replace "_" "." }}
  {{- $isManagedProperty := and (hasPrefix "KAFKA_" .name) (has $property (include "trialog.managedProperties" $ | splitList " ")) }}
  {{- $variables := list "POD_NAME" "CLUSTER_ID" "SCRAM_PASSWORD" "TRIALOG_ADD_SCRAM" "TRIALOG_BOOTSTRAP_SERVER" "TRIALOG_COMMAND_CONFIG" "TRIALOG_LOG_FORMAT" "TRIALOG_METRICS" }}
  {{- if or $isManagedProperty (has .name $variables) }}
  {{- fail (printf "env: the chart manages %s; remove it" .name) }}
  {{- end }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{/* The properties that nodes and commands share. Secrets stay out of the ConfigMap. */}}
{{- define "trialog.commonProperties" -}}
config.providers=env,dir
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
{{- if .Values.tls.secretName }}
ssl.truststore.type=PEM
ssl.truststore.location=/etc/trialog/tls/ca.crt
ssl.keystore.type=PEM
{{- if .Values.tls.combinedPem }}
ssl.keystore.location=/etc/trialog/tls/{{ .Values.tls.combinedPem }}
{{- else }}
ssl.keystore.key=${dir:/etc/trialog/tls:tls.key}
ssl.keystore.certificate.chain=${dir:/etc/trialog/tls:tls.crt}
{{- end }}
{{- else if .Values.tls.combinedPem }}
{{- fail "tls.combinedPem needs tls.secretName" }}
{{- end }}
{{- end }}

{{- define "trialog.managedProperties" -}}
node.id broker.id process.roles log.dir log.dirs metadata.log.dir trialog.journal.dir listeners advertised.listeners controller.quorum.voters controller.quorum.bootstrap.servers controller.quorum.auto.join.enable
{{- end }}

{{/* The file follows edits of the secret. The variable serves pods of an older release, which get this ConfigMap before they are replaced. */}}
{{- define "trialog.jaas" -}}
org.apache.kafka.common.security.scram.ScramLoginModule required username="{{ .Values.scram.username }}" password="${env:SCRAM_PASSWORD}" passwordFile="/etc/trialog/scram-secret/password";
{{- end }}

{{/* The properties of all nodes. A change restarts the pods, so they must not depend on the number of pure brokers. */}}
{{- define "trialog.nodeProperties" -}}
{{- $protocol := include "trialog.protocol" . }}
{{- $factor := min 3 .Values.replicas }}
{{- $servers := list }}
{{- range until (include "trialog.controllers" . | int) }}
{{- $servers = append $servers (printf "%s-%d.%s:9093" (include "trialog.name" $) . (include "trialog.domain" $)) }}
{{- end -}}
log.dirs=/var/lib/trialog/data
{{- if (.Values.storage.journal).size }}
trialog.journal.dir=/var/lib/trialog-journal
{{- end }}
controller.listener.names=CONTROLLER
controller.quorum.bootstrap.servers={{ join "," $servers }}
inter.broker.listener.name=INTERNAL
listener.security.protocol.map=CLIENT:{{ $protocol }},INTERNAL:{{ $protocol }},CONTROLLER:{{ $protocol }}{{ if (.Values.external).enabled }},EXTERNAL:{{ $protocol }}{{ end }}
offsets.topic.replication.factor={{ $factor }}
transaction.state.log.replication.factor={{ $factor }}
share.coordinator.state.topic.replication.factor={{ $factor }}
{{- if eq $factor 2 }}
transaction.state.log.min.isr=1
share.coordinator.state.topic.min.isr=1
{{- end }}
{{ include "trialog.commonProperties" . }}
{{- if .Values.scram.secretName }}
sasl.enabled.mechanisms=SCRAM-SHA-512
sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512
sasl.mechanism.controller.protocol=SCRAM-SHA-512
{{- range list "client" "internal" "controller" }}
listener.name.{{ . }}.scram-sha-512.sasl.jaas.config={{ include "trialog.jaas" $ }}
{{- end }}
{{- if (.Values.external).enabled }}
listener.name.external.scram-sha-512.sasl.jaas.config={{ include "trialog.jaas" . }}
{{- end }}
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:{{ .Values.scram.username }}
{{- end }}
{{- if .Values.shortTimeouts }}
broker.session.timeout.ms=1500
broker.heartbeat.interval.ms=250
controller.quorum.fetch.timeout.ms=750
controller.quorum.election.timeout.ms=500
controller.quorum.election.backoff.max.ms=250
{{- end }}
{{- $balance := list }}
{{- if (.Values.selfHealing).deadBrokers }}
{{- $balance = append $balance "dead-brokers" }}
{{- end }}
{{- if (.Values.selfHealing).newBrokers }}
{{- $balance = append $balance "new-brokers" }}
{{- end }}
{{- if $balance }}
trialog.balance={{ join "," $balance }}
{{- end }}
{{- range $name, $value := .Values.config }}
{{- if has $name (include "trialog.managedProperties" $ | splitList " ") }}
{{- fail (printf "config: the chart manages %s; remove it" $name) }}
{{- end }}
{{- /* Helm reads the numbers of a values file as floats, which are exact only below 2^53. */}}
{{- if and (kindIs "float64" $value) (or (ge (float64 $value) 9007199254740992.0) (le (float64 $value) -9007199254740992.0)) }}
{{- fail (printf "config: Helm rounds a number as large as that of %s; put it in quotes, or use --set-string" $name) }}
{{- end }}
{{- /* toJson prints 604800000 where Go's default is 6.048e+08. */}}
{{ $name }}={{ if kindIs "string" $value }}{{ $value | replace "\\" "\\\\" | replace "\n" "\\n" }}{{ else }}{{ toJson $value }}{{ end }}
{{- end }}
{{- end }}

{{/* The values of `external`, as JSON. The defaults are repeated because `helm upgrade --reuse-values` from an older chart omits them. */}}
{{- define "trialog.external" -}}
{{ merge (dict) .Values.external (dict "type" "LoadBalancer" "port" 9095 "host" "") | toJson }}
{{- end }}

{{/* The port at which clients outside reach a pod. Takes a list of the root context and the ordinal. */}}
{{- define "trialog.externalPort" -}}
{{- $external := include "trialog.external" (first .) | fromJson }}
{{- $hasPortPerPod := or (eq $external.type "NodePort") (not (contains "{ordinal}" $external.host)) }}
{{- ternary (add $external.port 1 (last .)) (int $external.port) $hasPortPerPod }}
{{- end }}

{{/* The same with the host. */}}
{{- define "trialog.externalAddress" -}}
{{- $host := required "external.enabled needs external.host, such as kafka-{ordinal}.example.com" (first .).Values.external.host }}
{{- replace "{ordinal}" (last . | toString) $host }}:{{ include "trialog.externalPort" . }}
{{- end }}

{{/* What the specs of all external Services have in common. Takes a list of the values of `external` and the port. */}}
{{- define "trialog.externalSpec" -}}
{{- $external := first . -}}
type: {{ $external.type }}
{{- with $external.loadBalancerSourceRanges }}
loadBalancerSourceRanges: {{ toJson . }}
{{- end }}
ports:
  - name: external
    port: {{ last . }}
    targetPort: external
    {{- if eq $external.type "NodePort" }}
    nodePort: {{ last . }}
    {{- end }}
{{- end }}

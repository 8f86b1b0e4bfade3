{{- /* The pod of a stopped node with another command. It lacks the labels that Services and the StatefulSet select. */}}
{{- with $pod := (.Values.recover).pod }}
{{- $set := (include (print $.Template.BasePath "/statefulset.yaml") $ | fromYaml).spec }}
{{- $spec := $set.template.spec }}
{{- $container := omit (first $spec.containers) "ports" "startupProbe" "readinessProbe" "livenessProbe" }}
{{- $args := concat (list "recover" (printf "--config=/etc/trialog/config/%s.properties" $pod)) $.Values.recover.args -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $pod }}-recover
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    apps.kubernetes.io/pod-index: {{ splitList "-" $pod | last | quote }}
spec:
  {{- omit $spec "initContainers" "containers" "volumes" "topologySpreadConstraints" | toYaml | nindent 2 }}
  restartPolicy: Never
  containers:
    - {{ set $container "args" $args | toJson }}
  volumes:
    {{- toYaml $spec.volumes | nindent 4 }}
    {{- range $set.volumeClaimTemplates }}
    - name: {{ .metadata.name }}
      persistentVolumeClaim:
        claimName: {{ .metadata.name }}-{{ $pod }}
    {{- end }}
{{- end }}

{{- $name := include "trialog.name" . }}
{{- if and .Values.rack.enabled (eq .Values.rack.podLabel "topology.kubernetes.io/zone") (semverCompare "<1.35.0-0" .Capabilities.KubeVersion.Version) }}
{{- fail "rack.enabled: Kubernetes gives pods their zone only from 1.35 on. Set rack.podLabel to a label that an admission controller copies from the node" }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "trialog.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # No pod is ready without a majority of the voters. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- include "trialog.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "trialog.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        checksum/config: {{ include "trialog.nodeProperties" . | sha256sum | quote }}
        {{- if (.Values.external).enabled }}
        checksum/external: {{ list (include "trialog.externalAddress" (list . 0)) .Values.external.host | toJson | sha256sum | quote }}
        {{- end }}
        kubectl.kubernetes.io/default-container: trialog
        {{- if not .Values.metrics.podMonitor }}
        prometheus.io/scrape: "true"
        prometheus.io/port: "9404"
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- with include "trialog.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: false
      # The variables of a service named kafka-… would be read as properties.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      securityContext: {{ toJson .Values.podSecurityContext }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- range $field := list "nodeSelector" "tolerations" "affinity" "priorityClassName" "topologySpreadConstraints" }}
      {{- with get $.Values $field }}
      {{ $field }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      {{- if not .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "trialog.selector" $ | nindent 14 }}
        {{- end }}
      {{- end }}
      initContainers:
        # Formats an empty volume. It starts a new cluster only if all pods report that their volumes are empty.
        - name: format
          args:
            - format
            - --config=/etc/trialog/config/$(POD_NAME).properties
            - --cluster-id={{ include "trialog.clusterId" . }}
            - --ignore-formatted
            - --discover={{ include "trialog.domain" . }}:9404
            - --discovery-listener=0.0.0.0:9404
          {{- include "trialog.container" . | nindent 10 }}
            {{- if .Values.scram.secretName }}
            - name: TRIALOG_ADD_SCRAM
              value: SCRAM-SHA-512=[name={{ .Values.scram.username }},password=$(SCRAM_PASSWORD)]
            {{- end }}
      containers:
        - name: trialog
          args:
            - start
            - /etc/trialog/config/$(POD_NAME).properties
            - --metrics=0.0.0.0:9404
            - --log-format={{ .Values.logFormat }}
          {{- include "trialog.container" . | nindent 10 }}
            # For the startup probe and for `kubectl exec`.
            - name: TRIALOG_BOOTSTRAP_SERVER
              value: $(POD_NAME).{{ include "trialog.domain" . }}:9092
            - name: TRIALOG_COMMAND_CONFIG
              value: /etc/trialog/config/client.properties
          ports:
            - {name: client, containerPort: 9092}
            - {name: controller, containerPort: 9093}
            - {name: internal, containerPort: 9094}
            {{- if (.Values.external).enabled }}
            - {name: external, containerPort: 9095}
            {{- end }}
            - {name: metrics, containerPort: 9404}
          # A pod is not ready until its replicas are in sync, so neither an update nor an eviction stops the next one earlier.
          startupProbe:
            exec:
              command: [/trialog, cluster, wait, --timeout=4s]
            periodSeconds: 5
            timeoutSeconds: 15
            failureThreshold: {{ div .Values.startupTimeoutSeconds 5 }}
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 20
            timeoutSeconds: 15
            failureThreshold: 6
      volumes:
        - name: config
          configMap:
            name: {{ $name }}
        {{- with .Values.tls.secretName }}
        - name: tls
          secret:
            secretName: {{ quote . }}
            defaultMode: 0440
        {{- end }}
        {{- with .Values.scram.secretName }}
        - name: trialog-scram-secret
          secret:
            secretName: {{ quote . }}
            items:
              - {key: password, path: password}
        {{- end }}
        {{- range .Values.extraVolumes }}
        {{- if or (has .name (list "data" "config" "tls")) (and (eq .name "journal") ($.Values.storage.journal).size) }}
        {{- fail (printf "extraVolumes: the chart has a volume named %s; choose another name" .name) }}
        {{- end }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
    {{- if (.Values.storage.journal).size }}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: journal
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.journal.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.journal.size }}
    {{- end }}

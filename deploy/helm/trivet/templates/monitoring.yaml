{{- $name := include "trivet.name" . }}
{{- if and .Values.monitoring.enabled .Values.monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
{{ include "trivet.metadata" (dict "root" $ "name" $name "labels" .Values.monitoring.labels) }}
spec:
  selector:
    matchExpressions: [{ key: app, operator: In, values: [{{ $name }}, {{ $name }}-read] }]
  podMetricsEndpoints:
    - port: http
      scheme: {{ include "trivet.scheme" . }}
      authorization:
        credentials: { name: {{ include "trivet.secret" . | quote }}, key: monitor }
      {{- with include "trivet.tlsSecret" . }}
      {{- $trust := $.Values.monitoring.tlsConfig | default (dict "ca" (dict "secret" (dict "name" . "key" "ca.crt"))) }}
      tlsConfig: {{ merge (dict) $trust (dict "serverName" (print $name "-client")) | toJson }}
      {{- end }}
      # The alerts and the Grafana board select by job. The address of a pod changes with every restart.
      relabelings:
        - { action: replace, targetLabel: job, replacement: {{ $name }} }
        - { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
{{- end }}
{{- if and .Values.monitoring.enabled .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "trivet.metadata" (dict "root" $ "name" $name "labels" .Values.monitoring.labels) }}
spec:
  {{- $hours := int (.Values.backup.maxAgeHours | default 26) }}
  {{- $rules := .Files.Get "files/alerts.yml" | replace "job=\"trivet\"" (printf "job=%q" $name) }}
  {{- $rules = regexReplaceAll "\\b26(h\\]| \\* 3600| hours)" $rules (printf "%d${1}" $hours) }}
  groups:
    {{- (fromYaml $rules).groups | toYaml | nindent 4 }}
    {{- if .Values.backup.enabled }}
    {{- $job := printf "{namespace=%q, cronjob=\"%s-backup\"}" .Release.Namespace $name }}
    # A node knows only that it has sent a backup. Whether that arrived, kube-state-metrics knows.
    - name: trivet-backup
      rules:
        - alert: TrivetBackupTooOld
          expr: >-
            time() - (max(kube_cronjob_status_last_successful_time{{ $job }}) or max(kube_cronjob_created{{ $job }})) > {{ $hours }} * 3600
            {{- if .Values.backup.remote }}
            or max(absent(kube_cronjob_created{{ $job }}))
            {{- end }}
          for: 15m
          labels: { severity: warning, job: {{ $name }} }
          annotations:
            summary: "No job of {{ $name }}-backup is known to have succeeded for {{ $hours }} hours: read its log, and check that kube-state-metrics runs."
    {{- end }}
{{- end }}

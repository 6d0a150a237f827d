{{- $name := include "trivet.name" . }}
{{- $labels := merge (dict "app" $name) .Values.monitoring.labels }}
{{- if and .Values.monitoring.enabled .Values.monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: { name: {{ $name }}, labels: {{ toJson $labels }} }
spec:
  selector:
    matchExpressions: [{ key: app, operator: In, values: [{{ $name }}, {{ $name }}-read] }]
  podMetricsEndpoints:
    - port: http
      scheme: {{ include "trivet.scheme" . }}
      authorization:
        credentials: { name: {{ include "trivet.secret" . }}, key: monitor }
      {{- with include "trivet.tlsSecret" . }}
      tlsConfig:
        serverName: {{ $name }}-client
        ca: { secret: { name: {{ . }}, key: ca.crt } }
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
metadata: { name: {{ $name }}, labels: {{ toJson $labels }} }
spec:
  {{- .Files.Get "files/alerts.yml" | replace "job=\"trivet\"" (printf "job=%q" $name) | fromYaml | toYaml | nindent 2 }}
{{- end }}

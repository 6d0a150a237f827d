{{- if .Values.networkPolicy.enabled }}
{{- $name := include "trivet.name" . }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "trivet.metadata" (dict "root" $ "name" $name) }}
spec:
  podSelector:
    matchExpressions: [{ key: app, operator: In, values: [{{ $name }}, {{ $name }}-read] }]
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 7001 }, { port: 7101 }]
      from:
        - podSelector:
            matchExpressions: [{ key: app, operator: In, values: [{{ $name }}, {{ $name }}-read] }]
    - ports: [{ port: 7001 }{{ if .Values.redis.enabled }}, { port: 6379 }{{ end }}]
      from:
        - podSelector: { matchLabels: { app: {{ $name }}-job } }
        {{- range .Values.networkPolicy.from }}
        - {{ toJson . }}
        {{- end }}
{{- end }}

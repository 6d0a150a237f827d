{{- if .Values.tls.issuer.name }}
{{- $name := include "trivet.name" . }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: { name: {{ $name }}, labels: { app: {{ $name }} } }
spec:
  secretName: {{ include "trivet.tlsSecret" . }}
  issuerRef: { name: {{ quote .Values.tls.issuer.name }}, kind: {{ .Values.tls.issuer.kind }} }
  # With wildcards, and always for read replicas too, so that scaling needs no new certificate.
  dnsNames:
    {{- range $pool := list $name (printf "%s-read" $name) }}
    - {{ $pool }}-client
    - {{ $pool }}-client.{{ $.Release.Namespace }}
    {{- range list "svc" "svc.cluster.local" }}
    - {{ $pool }}-client.{{ $.Release.Namespace }}.{{ . }}
    - "*.{{ $pool }}.{{ $.Release.Namespace }}.{{ . }}"
    {{- end }}
    {{- end }}
{{- end }}

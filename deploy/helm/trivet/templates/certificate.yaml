{{- if .Values.tls.issuer.name }}
{{- $name := include "trivet.name" . }}
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "trivet.metadata" (dict "root" $ "name" $name) }}
spec:
  secretName: {{ include "trivet.tlsSecret" . }}
  issuerRef: { name: {{ quote .Values.tls.issuer.name }}, kind: {{ quote .Values.tls.issuer.kind }}{{ with .Values.tls.issuer.group }}, group: {{ quote . }}{{ end }} }
  # With wildcards, and always for read replicas too, so that scaling needs no new certificate.
  dnsNames:
    {{- range $pool := list $name (printf "%s-read" $name) }}
    - {{ $pool }}-client
    - {{ $pool }}-client.{{ $.Release.Namespace }}
    {{- range list "svc" (print "svc." ($.Values.clusterDomain | default "cluster.local")) }}
    - {{ $pool }}-client.{{ $.Release.Namespace }}.{{ . }}
    - "*.{{ $pool }}.{{ $.Release.Namespace }}.{{ . }}"
    {{- end }}
    {{- end }}
{{- end }}

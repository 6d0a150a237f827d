{{- if not .Values.existingSecret }}
{{- $name := include "trivet.name" . }}
{{- $present := lookup "v1" "Secret" .Release.Namespace $name }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: { app: {{ $name }} }
  # The volumes outlive the release, and are useless without their admin token.
  annotations: { helm.sh/resource-policy: keep }
data:
  {{- if $present }}
  {{- toYaml $present.data | nindent 2 }}
  {{- else }}
  {{- range list "secret" "admin" "monitor" "backup" }}
  {{ . }}: {{ randAlphaNum 48 | b64enc }}
  {{- end }}
  {{- end }}
{{- end }}

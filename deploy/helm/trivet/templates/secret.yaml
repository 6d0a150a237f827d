{{- $name := include "trivet.name" . }}
{{- if not (or .Values.existingSecret (lookup "v1" "Secret" .Release.Namespace $name)) }}
{{- /* New secrets would not open the cluster that is there. */}}
{{- $claim := printf "data-%s-0" $name }}
{{- if lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim }}
{{- fail (printf "The volume %s exists, but the Secret %s does not: create it again, set existingSecret, or delete the volumes." $claim $name) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: { app: {{ $name }} }
  # A hook is no part of the release, so neither a rollback nor an uninstall touches it.
  annotations: { helm.sh/hook: pre-install }
data:
  {{- range list "secret" "admin" "monitor" "backup" }}
  {{ . }}: {{ randAlphaNum 48 | b64enc }}
  {{- end }}
{{- end }}

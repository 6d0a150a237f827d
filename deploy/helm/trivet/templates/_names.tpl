{{/* The name of the voters' StatefulSet. The nodes derive NAME-read and NAME-client from it. */}}
{{- define "trivet.name" -}}
{{- $name := ternary .Release.Name (printf "%s-trivet" .Release.Name) (contains "trivet" .Release.Name) -}}
{{- if gt (len $name) 40 -}}
{{- fail (printf "The name %s must have at most 40 characters: choose a shorter release name." $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* The StatefulSets, as a map from name to size. */}}
{{- define "trivet.pools" -}}
{{ include "trivet.name" . }}: {{ .Values.replicas }}
{{- if .Values.readReplicas }}
{{ include "trivet.name" . }}-read: {{ .Values.readReplicas }}
{{- end }}
{{- end -}}

{{- define "trivet.secret" -}}
{{ .Values.existingSecret | default (include "trivet.name" .) }}
{{- end -}}

{{/* Empty without TLS. */}}
{{- define "trivet.tlsSecret" -}}
{{- if and .Values.tls.secretName .Values.tls.issuer.name -}}
{{- fail "tls.secretName and tls.issuer.name exclude each other: set only one." -}}
{{- else if .Values.tls.issuer.name -}}
{{ include "trivet.name" . }}-tls
{{- else -}}
{{ .Values.tls.secretName }}
{{- end -}}
{{- end -}}

{{- define "trivet.scheme" -}}
{{ if include "trivet.tlsSecret" . }}https{{ else }}http{{ end }}
{{- end -}}

{{- define "trivet.endpoint" -}}
{{ include "trivet.scheme" . }}://{{ include "trivet.name" . }}-client:7001
{{- end -}}

{{- define "trivet.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}

{{- define "trivet.backupClaim" -}}
{{ .Values.backup.existingClaim | default (printf "%s-backups" (include "trivet.name" .)) }}
{{- end -}}

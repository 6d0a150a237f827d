{{/*
`helm upgrade --reuse-values` keeps the defaults of the chart that made the installation, through all later upgrades.
So every template must work without the values that the first chart (0.3.0) lacks.
*/}}

{{/* The name without an alias. An installation by the first chart has it under an alias too. */}}
{{- define "trivet.plainName" -}}
{{ ternary .Release.Name (printf "%s-trivet" .Release.Name) (contains "trivet" .Release.Name) }}
{{- end -}}

{{/* The name of the voters' StatefulSet. The nodes derive NAME-read and NAME-client from it. */}}
{{- define "trivet.name" -}}
{{- $chart := .Values.nameOverride | default (.Chart.Name | lower | replace "_" "-") -}}
{{- $name := .Values.fullnameOverride | default (ternary (include "trivet.plainName" .) (printf "%s-%s" .Release.Name $chart) (eq $chart "trivet")) -}}
{{- if gt (len $name) 40 -}}
{{- fail (printf "The name %s must have at most 40 characters: choose a shorter release name, or set fullnameOverride." $name) -}}
{{- else if not (regexMatch "^[a-z][a-z0-9]*(-[a-z0-9]+)*$" $name) -}}
{{- fail (printf "The name %s must begin with a letter, and have only a-z, 0-9 and single hyphens: choose another release name, or set fullnameOverride." $name) -}}
{{- else if not (kindIs "string" (first (fromYamlArray (printf "[%s]" $name)))) -}}
{{- fail (printf "The name %s is no text in YAML: set another fullnameOverride." $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* The StatefulSets, as a map from name to size. Read replicas stop with the voters. */}}
{{- define "trivet.pools" -}}
{{ include "trivet.name" . }}: {{ .Values.replicas }}
{{- if .Values.readReplicas }}
{{ include "trivet.name" . }}-read: {{ if .Values.replicas }}{{ .Values.readReplicas }}{{ else }}0{{ end }}
{{- end }}
{{- end -}}

{{/* The labels of an object or pod: `app`, by which the chart selects, and the optional `labels`. */}}
{{- define "trivet.labels" -}}
{{- $standard := dict "app.kubernetes.io/name" (.root.Values.nameOverride | default .root.Chart.Name) "app.kubernetes.io/instance" .root.Release.Name -}}
{{- merge (dict "app" .app) (.labels | default dict) (.root.Values.commonLabels | default dict) $standard | toYaml -}}
{{- end -}}

{{/* The metadata of an object with this `name`. `app` is the name unless given; `labels` and `annotations` are optional. */}}
{{- define "trivet.metadata" -}}
metadata:
  name: {{ .name }}
  namespace: {{ quote .root.Release.Namespace }}
  labels:
    {{- include "trivet.labels" (merge (dict) . (dict "app" .name)) | nindent 4 }}
  {{- with merge (dict) (.annotations | default dict) (.root.Values.commonAnnotations | default dict) }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end -}}

{{/* Empty if the chart is only rendered, as by Argo CD. Then `lookup` finds not even an empty list. Helm itself needs the right to list Secrets. */}}
{{- define "trivet.seesCluster" -}}
{{ if lookup "v1" "Secret" .Release.Namespace "" }}yes{{ end }}
{{- end -}}

{{- define "trivet.storageClass" -}}
{{- if . }}storageClassName: {{ ternary "" . (eq . "-") | quote }}{{ end -}}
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
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ with .Values.image.digest }}@{{ . }}{{ end }}
{{- end -}}

{{- define "trivet.backupClaim" -}}
{{ .Values.backup.existingClaim | default (printf "%s-backups" (include "trivet.name" .)) }}
{{- end -}}

{{- $name := include "trivet.name" . }}
{{- $secret := include "trivet.secret" . }}
{{- $args := list }}
{{- $volumes := dict }}
{{- /* Only a job that has not succeeded is still there. Helm takes the retry of a failed installation for an upgrade. */}}
{{- $unfinished := lookup "batch/v1" "Job" .Release.Namespace (printf "%s-setup" $name) }}
{{- if and .Values.restore.claim (or .Release.IsInstall (contains "--restore" (toJson $unfinished))) }}
{{- $args = concat $args (list "--restore" (printf "/backups/%s" .Values.restore.file)) }}
{{- $_ := set $volumes "backups" (dict "persistentVolumeClaim" (dict "claimName" .Values.restore.claim "readOnly" true)) }}
{{- end }}
{{- range $token, $switch := dict "monitor" .Values.monitoring "backup" .Values.backup }}
{{- if $switch.enabled }}
{{- $args = concat $args (list (printf "--%s-token-file" $token) (printf "/%s/token" $token)) }}
{{- $_ := set $volumes $token (dict "secret" (dict "secretName" $secret "items" (list (dict "key" $token "path" "token")))) }}
{{- end }}
{{- end }}
{{- /* An operator who has taken the admin token out of the Secret creates tokens by hand. */}}
{{- $present := lookup "v1" "Secret" .Release.Namespace $secret }}
{{- if and $args (or .Release.IsInstall (not $present) (dig "data" "admin" "" $present)) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-setup
  labels: { app: {{ $name }} }
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  template:
    metadata: { labels: { app: {{ $name }}-job } }
    spec:
      {{- include "trivet.jobPod" (dict "root" . "args" (concat (list "kubernetes" "setup") $args) "token" "admin" "volumes" $volumes) | nindent 6 }}
{{- end }}

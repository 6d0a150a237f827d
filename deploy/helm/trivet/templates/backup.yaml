{{- if .Values.backup.enabled }}
{{- $name := include "trivet.name" . }}
{{- $claim := include "trivet.backupClaim" . }}
{{- $remote := .Values.backup.remote }}
{{- $args := list "kubernetes" "backup" ($remote | default "/backups") "--keep" (toString (int .Values.backup.keep)) }}
{{- $volumes := dict }}
{{- if and $remote .Values.backup.existingClaim }}
{{- fail "backup.remote and backup.existingClaim exclude each other: set only one." }}
{{- else if $remote }}
{{- $args = append $args "--rclone" }}
{{- else }}
{{- $_ := set $volumes "backups" (dict "persistentVolumeClaim" (dict "claimName" $claim)) }}
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
{{ include "trivet.metadata" (dict "root" $ "name" (print $name "-backup") "app" $name) }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  {{- if not .Values.replicas }}
  suspend: true
  {{- end }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        {{- include "trivet.jobPod" (dict "root" . "args" $args "token" "backup" "volumes" $volumes "rclone" $remote) | nindent 8 }}
{{- if not (or $remote .Values.backup.existingClaim) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
{{ include "trivet.metadata" (dict "root" $ "name" $claim "app" (print $name "-job") "annotations" (dict "helm.sh/resource-policy" "keep")) }}
spec:
  accessModes: [ReadWriteOnce]
  {{- with include "trivet.storageClass" .Values.backup.className }}
  {{ . }}
  {{- end }}
  resources: { requests: { storage: {{ .Values.backup.size }} } }
{{- if ne (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim | dig "status" "phase" "") "Bound" }}
{{- $pod := include "trivet.jobPod" (dict "root" . "args" (list "--version") "volumes" $volumes) }}
---
# Most storage classes bind a claim only when a pod uses it. `helm --wait` would otherwise wait for the first backup.
apiVersion: batch/v1
kind: Job
{{ include "trivet.metadata" (dict "root" $ "name" (printf "%s-bind-%.6s" $name (sha256sum $pod)) "app" $name) }}
spec:
  template:
    {{- $pod | nindent 4 }}
{{- end }}
{{- end }}
{{- end }}

{{- if .Values.backup.enabled }}
{{- $name := include "trivet.name" . }}
{{- $claim := include "trivet.backupClaim" . }}
{{- $volumes := dict "backups" (dict "persistentVolumeClaim" (dict "claimName" $claim)) }}
---
apiVersion: batch/v1
kind: CronJob
metadata: { name: {{ $name }}-backup, labels: { app: {{ $name }} } }
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata: { labels: { app: {{ $name }}-job } }
        spec:
          {{- $args := list "kubernetes" "backup" "/backups" "--keep" (toString (int .Values.backup.keep)) }}
          {{- include "trivet.jobPod" (dict "root" . "args" $args "token" "backup" "volumes" $volumes) | nindent 10 }}
{{- if not .Values.backup.existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  labels: { app: {{ $name }}-job }
  annotations: { helm.sh/resource-policy: keep }
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.backup.className }}
  storageClassName: {{ . }}
  {{- end }}
  resources: { requests: { storage: {{ .Values.backup.size }} } }
{{- if ne (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim | dig "status" "phase" "") "Bound" }}
{{- $pod := include "trivet.jobPod" (dict "root" . "args" (list "--version") "volumes" $volumes) }}
---
# Most storage classes bind a claim only when a pod uses it. `helm --wait` would otherwise wait for the first backup.
apiVersion: batch/v1
kind: Job
metadata: { name: {{ $name }}-bind-{{ sha256sum $pod | trunc 6 }}, labels: { app: {{ $name }} } }
spec:
  template:
    metadata: { labels: { app: {{ $name }}-job } }
    spec:
      {{- $pod | nindent 6 }}
{{- end }}
{{- end }}
{{- end }}

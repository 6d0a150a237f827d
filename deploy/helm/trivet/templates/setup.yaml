{{- $name := include "trivet.name" . }}
{{- $secret := include "trivet.secret" . }}
{{- $args := list }}
{{- $volumes := dict }}
{{- $from := .Values.restore }}
{{- if and $from.claim $from.remote }}
{{- fail "restore.claim and restore.remote exclude each other: set only one." }}
{{- end }}
{{- /* Only a job that has not succeeded is still there. Helm takes the retry of a failed installation for an upgrade. */}}
{{- $unfinished := lookup "batch/v1" "Job" .Release.Namespace (printf "%s-setup" $name) }}
{{- /* A chart that is only rendered is always being installed. The job itself then sees that the restore is done. */}}
{{- /* A dependency may first appear in an upgrade. */}}
{{- $isNew := or .Release.IsInstall (not (lookup "v1" "ConfigMap" .Release.Namespace $name)) }}
{{- if or $isNew (contains "--restore" (toJson $unfinished)) }}
{{- if $from.claim }}
{{- $args = list "--restore" (printf "/backups/%s" $from.file) }}
{{- $_ := set $volumes "backups" (dict "persistentVolumeClaim" (dict "claimName" $from.claim "readOnly" true)) }}
{{- else if $from.remote }}
{{- $args = list "--restore" (printf "%s/%s" (trimSuffix "/" $from.remote) $from.file) "--rclone" }}
{{- end }}
{{- end }}
{{- if and $args (not .Values.replicas) (include "trivet.seesCluster" .) }}
{{- fail "A restore needs nodes: set replicas to 1 or more." }}
{{- end }}
{{- range $token, $switch := dict "monitor" .Values.monitoring "backup" .Values.backup }}
{{- if $switch.enabled }}
{{- $args = concat $args (list (printf "--%s-token-file" $token) (printf "/%s/token" $token)) }}
{{- $_ := set $volumes $token (dict "secret" (dict "secretName" $secret "items" (list (dict "key" $token "path" "token")))) }}
{{- end }}
{{- end }}
{{- /* An operator who has taken the admin token out of the Secret creates tokens by hand. */}}
{{- $present := lookup "v1" "Secret" .Release.Namespace $secret }}
{{- if and $args .Values.replicas (or .Release.IsInstall (not $present) (dig "data" "admin" "" $present)) }}
{{- $pod := include "trivet.jobPod" (dict "root" . "args" (concat (list "kubernetes" "setup") $args) "token" "admin" "volumes" $volumes "rclone" (has "--rclone" $args)) }}
{{- $hook := dict "helm.sh/hook" "post-install,post-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- /* `kubectl apply` knows no hooks, and cannot change a job. So another pod gets another name, and a finished job goes by itself. */}}
{{- $isHook := include "trivet.seesCluster" . }}
apiVersion: batch/v1
kind: Job
{{ include "trivet.metadata" (dict "root" $ "name" (ternary (print $name "-setup") (printf "%s-%.6s-setup" $name (sha256sum $pod)) (not (empty $isHook))) "app" $name "annotations" $hook) }}
spec:
  backoffLimit: 2
  {{- if not $isHook }}
  ttlSecondsAfterFinished: 600
  {{- end }}
  template:
    {{- $pod | nindent 4 }}
{{- end }}

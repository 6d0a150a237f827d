{{- $name := include "trivet.name" . }}
{{- if not (or .Values.existingSecret (lookup "v1" "Secret" .Release.Namespace $name)) }}
{{- if include "trivet.seesCluster" . }}
{{- /* New secrets would not open the cluster that is there. */}}
{{- $claim := printf "data-%s-0" $name }}
{{- if lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim }}
{{- fail (printf "The volume %s exists, but the Secret %s does not: create it again, set existingSecret, or delete the volumes." $claim $name) }}
{{- end }}
# A hook is no part of the release, so neither a rollback nor an uninstall touches it. A dependency may first appear in an upgrade.
apiVersion: v1
kind: Secret
{{ include "trivet.metadata" (dict "root" $ "name" $name "annotations" (dict "helm.sh/hook" "pre-install,pre-upgrade")) }}
data:
  {{- range list "secret" "admin" "monitor" "backup" }}
  {{ . }}: {{ randAlphaNum 48 | b64enc }}
  {{- end }}
{{- else }}
{{- $account := print $name "-secret" }}
{{- $metadata := include "trivet.metadata" (dict "root" $ "name" $account "app" $name) }}
{{- $pod := include "trivet.jobPod" (dict "root" . "args" (list "kubernetes" "secret" $name) "account" $account) }}
# Each rendering would have other random values, and would overwrite the last ones. So a job creates the Secret if it is missing.
apiVersion: batch/v1
kind: Job
{{ include "trivet.metadata" (dict "root" $ "name" (printf "%s-%.6s" $account (sha256sum $pod)) "app" $name) }}
spec:
  template:
    {{- $pod | nindent 4 }}
---
apiVersion: v1
kind: ServiceAccount
{{ $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ $metadata }}
rules: [{ apiGroups: [""], resources: [secrets], verbs: [create] }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ $metadata }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $account }} }
subjects: [{ kind: ServiceAccount, name: {{ $account }} }]
{{- end }}
{{- end }}

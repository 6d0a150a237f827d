{{- $name := include "trivet.name" . }}
{{- $pod := include "trivet.jobPod" (dict "root" . "args" (list "store" "list" "--timeout" "60s") "token" "admin") | fromYaml }}
{{- $annotations := merge (dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation") ($pod.metadata.annotations | default dict) }}
# `helm test`: a linearizable read through the Service, which needs a quorum. It writes no key, because a restore needs an empty cluster.
apiVersion: v1
kind: Pod
{{ include "trivet.metadata" (dict "root" $ "name" (print $name "-test") "app" $pod.metadata.labels.app "labels" $pod.metadata.labels "annotations" $annotations) }}
spec:
  {{- toYaml $pod.spec | nindent 2 }}

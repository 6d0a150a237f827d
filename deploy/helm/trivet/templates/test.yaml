{{- $name := include "trivet.name" . }}
# `helm test`: a linearizable read through the Service, which needs a quorum. It writes no key, because a restore needs an empty cluster.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  labels: { app: {{ $name }}-job }
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  {{- include "trivet.jobPod" (dict "root" . "args" (list "store" "list" "--timeout" "60s") "token" "admin") | nindent 2 }}

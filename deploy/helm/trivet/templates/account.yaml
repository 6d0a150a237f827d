{{- $name := include "trivet.name" . }}
# The nodes read how many pods are wanted, to tell a restart from a removal.
apiVersion: v1
kind: ServiceAccount
{{ include "trivet.metadata" (dict "root" $ "name" $name "annotations" (.Values.serviceAccount).annotations) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "trivet.metadata" (dict "root" $ "name" $name) }}
rules:
  - { apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $name }}, {{ $name }}-read], verbs: [get] }
  # A read replica stays a member while its pod outlives the StatefulSet.
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [{{ range until 16 }}{{ if . }}, {{ end }}{{ $name }}-read-{{ . }}{{ end }}]
    verbs: [get]
  # In a Role this is only its own namespace. No pod may wait for its quorum while that is being deleted.
  - { apiGroups: [""], resources: [namespaces], verbs: [get] }
  # The mark that the cluster has run.
  - { apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-bootstrapped], verbs: [get, patch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "trivet.metadata" (dict "root" $ "name" $name) }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects: [{ kind: ServiceAccount, name: {{ $name }} }]

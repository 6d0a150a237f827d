{{- $name := include "trivet.name" . }}
# The nodes read how many pods are wanted, to tell a restart from a removal.
apiVersion: v1
kind: ServiceAccount
metadata: { name: {{ $name }}, labels: { app: {{ $name }} } }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: {{ $name }}, labels: { app: {{ $name }} } }
rules:
  - { apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $name }}, {{ $name }}-read], verbs: [get] }
  # In a Role this is only its own namespace. No pod may wait for its quorum while that is being deleted.
  - { apiGroups: [""], resources: [namespaces], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: {{ $name }}, labels: { app: {{ $name }} } }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects: [{ kind: ServiceAccount, name: {{ $name }} }]

# Generated from deploy/helm/trivet by `npm run manifests`.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: trivet
  labels:
    app: trivet
    app.kubernetes.io/instance: trivet
    app.kubernetes.io/name: trivet
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: trivet } }
---
# The nodes read how many pods are wanted, to tell a restart from a removal.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: trivet
  labels:
    app: trivet
    app.kubernetes.io/instance: trivet
    app.kubernetes.io/name: trivet
---
# The pods leave a mark here once the cluster has run. While it is here, pods with empty volumes begin no new cluster.
# This manifest has no `data`, so that an upgrade keeps the mark.
apiVersion: v1
kind: ConfigMap
metadata:
  name: trivet-bootstrapped
  labels:
    app: trivet
    app.kubernetes.io/instance: trivet
    app.kubernetes.io/name: trivet
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: trivet
  labels:
    app: trivet
    app.kubernetes.io/instance: trivet
    app.kubernetes.io/name: trivet
rules:
  - { apiGroups: [apps], resources: [statefulsets], resourceNames: [trivet, trivet-read], verbs: [get] }
  # A read replica stays a member while its pod outlives the StatefulSet.
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [trivet-read-0, trivet-read-1, trivet-read-2, trivet-read-3, trivet-read-4, trivet-read-5, trivet-read-6, trivet-read-7, trivet-read-8, trivet-read-9, trivet-read-10, trivet-read-11, trivet-read-12, trivet-read-13, trivet-read-14, trivet-read-15]
    verbs: [get]
  # In a Role this is only its own namespace. No pod may wait for its quorum while that is being deleted.
  - { apiGroups: [""], resources: [namespaces], verbs: [get] }
  # The mark that the cluster has run.
  - { apiGroups: [""], resources: [configmaps], resourceNames: [trivet-bootstrapped], verbs: [get, patch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: trivet
  labels:
    app: trivet
    app.kubernetes.io/instance: trivet
    app.kubernetes.io/name: trivet
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: trivet }
subjects: [{ kind: ServiceAccount, name: trivet }]
---
# How the nodes find each other. They have to before any of them is ready, and while one waits to stop.
apiVersion: v1
kind: Service
metadata:
  name: trivet
  labels:
    app: trivet
    app.kubernetes.io/instance: trivet
    app.kubernetes.io/name: trivet
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: trivet }
  # A mesh would otherwise guess the protocols from the names.
  ports: [{ name: http, port: 7001, appProtocol: tcp }, { name: p2p, port: 7101, appProtocol: tcp }]
---
# For clients: any node that is ready takes any request.
apiVersion: v1
kind: Service
metadata:
  name: trivet-client
  labels:
    app: trivet
    app.kubernetes.io/instance: trivet
    app.kubernetes.io/name: trivet
spec:
  selector: { app: trivet }
  ports:
    - { name: http, port: 7001, appProtocol: http }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: trivet
  labels:
    app: trivet
    app.kubernetes.io/instance: trivet
    app.kubernetes.io/name: trivet
spec:
  serviceName: trivet
  replicas: 3
  # No pod is ready before a majority runs.
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: trivet } }
  template:
    metadata:
      labels:
        app: trivet
        app.kubernetes.io/instance: trivet
        app.kubernetes.io/name: trivet
    spec:
      serviceAccountName: trivet
      # After SIGTERM a node serves on until the cluster can spare it. That makes a rollout wait.
      terminationGracePeriodSeconds: 86400
      enableServiceLinks: false
      securityContext:
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 1000
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app: trivet
              topologyKey: kubernetes.io/hostname
            weight: 100
      containers:
        - name: trivet
          image: trivet
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          env:
            - { name: TRIVET_NODE, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: TRIVET_DATA, value: /var/lib/trivet/node }
            - { name: TRIVET_SECRET, valueFrom: { secretKeyRef: { name: "trivet", key: secret } } }
            - name: TRIVET_ADMIN_TOKEN
              valueFrom: { secretKeyRef: { name: "trivet", key: admin, optional: true } }
            # For commands in the pod. Its own address answers even while no node is ready.
            - name: TRIVET_ENDPOINTS
              value: http://trivet-client:7001 http://$(TRIVET_NODE).trivet:7001
            - { name: TRIVET_STATEFUL_SET, value: trivet }
            - { name: TRIVET_BOOTSTRAP_CONFIG_MAP, value: trivet-bootstrapped }
            # For a restore of one store from a pipe. An emptyDir would stop `kubectl drain`.
            - { name: TMPDIR, value: /var/lib/trivet }
          ports:
            - { name: http, containerPort: 7001 }
            - { name: p2p, containerPort: 7101 }
          # A node that waits for others, reads its rows or fetches a state lives, and is not ready.
          startupProbe:
            httpGet: { path: /livez, port: http, scheme: HTTP }
            periodSeconds: 2
            failureThreshold: 150
            terminationGracePeriodSeconds: 60
          livenessProbe:
            httpGet: { path: /livez, port: http, scheme: HTTP }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 60
          readinessProbe:
            httpGet: { path: /readyz, port: http, scheme: HTTP }
            periodSeconds: 3
            timeoutSeconds: 3
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 1Gi
          volumeMounts:
            - { name: data, mountPath: /var/lib/trivet }
            - { name: config, mountPath: /etc/trivet }
      volumes:
        - { name: config, configMap: { name: trivet } }
  volumeClaimTemplates:
    # With the fields that Kubernetes would add, because Argo CD takes them for a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 10Gi } }

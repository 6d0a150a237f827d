{{- $name := include "trivet.name" . }}
{{- $secret := include "trivet.secret" . }}
{{- $tls := include "trivet.tlsSecret" . }}
{{- $scheme := include "trivet.scheme" . }}
{{- range $pool, $replicas := include "trivet.pools" . | fromYaml }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: {{ $pool }}, labels: { app: {{ $pool }} } }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: {{ $pool }} } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: {{ $pool }}, labels: { app: {{ $pool }} } }
spec:
  serviceName: {{ $pool }}
  replicas: {{ $replicas }}
  # No pod is ready before a majority runs.
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: {{ $pool }} } }
  template:
    metadata:
      labels: { app: {{ $pool }} }
      annotations: {{ merge (dict "checksum/settings" (include "trivet.settings" $ | sha256sum)) $.Values.podAnnotations | toJson }}
    spec:
      serviceAccountName: {{ $name }}
      # After SIGTERM a node serves on until the cluster can spare it. That makes a rollout wait.
      terminationGracePeriodSeconds: {{ int $.Values.terminationGracePeriodSeconds }}
      {{- include "trivet.pod" $ | nindent 6 }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: { matchLabels: { app: {{ $pool }} } }
      {{- if $.Values.spreadOverZones }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector: { matchLabels: { app: {{ $pool }} } }
      {{- end }}
      containers:
        - name: trivet
          {{- include "trivet.container" $ | nindent 10 }}
          {{- with include "trivet.restoredCases" (dict "root" $ "pool" $pool) }}
          # All pods of a StatefulSet have the same variables, so a shell picks the label of this one.
          command: [sh, -c, 'case $TRIVET_NODE in {{ . }}esac; exec trivet start']
          {{- end }}
          env:
            - { name: TRIVET_NODE, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: TRIVET_DATA, value: /var/lib/trivet/node }
            - { name: TRIVET_SECRET, valueFrom: { secretKeyRef: { name: {{ $secret }}, key: secret } } }
            - name: TRIVET_ADMIN_TOKEN
              valueFrom: { secretKeyRef: { name: {{ $secret }}, key: admin, optional: true } }
            # For commands in the pod. Its own address answers even while no node is ready.
            - name: TRIVET_ENDPOINTS
              value: {{ include "trivet.endpoint" $ }} {{ $scheme }}://$(TRIVET_NODE).{{ $pool }}.{{ $.Release.Namespace }}.svc:7001
            - { name: TRIVET_STATEFUL_SET, value: {{ $name }} }
            {{- if $tls }}
            - { name: NODE_EXTRA_CA_CERTS, value: /tls/ca.crt }
            {{- end }}
          ports:
            - { name: http, containerPort: 7001 }
            - { name: p2p, containerPort: 7101 }
            {{- if $.Values.redis.enabled }}
            - { name: redis, containerPort: 6379 }
            {{- end }}
          # A node that waits for others, reads its rows or fetches a state lives, and is not ready.
          startupProbe:
            httpGet: { path: /livez, port: http, scheme: {{ upper $scheme }} }
            periodSeconds: 2
            failureThreshold: 150
            terminationGracePeriodSeconds: 60
          livenessProbe:
            httpGet: { path: /livez, port: http, scheme: {{ upper $scheme }} }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 60
          readinessProbe:
            httpGet: { path: /readyz, port: http, scheme: {{ upper $scheme }} }
            periodSeconds: 3
            timeoutSeconds: 3
          resources:
            {{- toYaml $.Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/trivet }
            - { name: config, mountPath: /etc/trivet }
            # A restore of one store keeps its input here.
            - { name: tmp, mountPath: /tmp }
            {{- if $tls }}
            - { name: tls, mountPath: /tls }
            {{- end }}
      volumes:
        - { name: config, configMap: { name: {{ $pool }} } }
        - { name: tmp, emptyDir: {} }
        {{- if $tls }}
        - { name: tls, secret: { secretName: {{ $tls }} } }
        {{- end }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources: { requests: { storage: {{ $.Values.storage.size }} } }
{{- end }}

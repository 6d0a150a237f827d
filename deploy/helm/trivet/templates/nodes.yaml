{{- $name := include "trivet.name" . }}
{{- $secret := include "trivet.secret" . | quote }}
{{- $tls := include "trivet.tlsSecret" . }}
{{- $scheme := include "trivet.scheme" . }}
{{- $plain := include "trivet.plainName" . }}
{{- /* Volumes belong to their StatefulSet's name, and a cluster that was installed under an alias may still have the plain one. */}}
{{- if not (or .Values.fullnameOverride (eq $name $plain)) }}
{{- $earlier := (lookup "apps/v1" "StatefulSet" .Release.Namespace $plain).metadata | default dict }}
{{- if and (eq (dig "annotations" "meta.helm.sh/release-name" "" $earlier) .Release.Name) (not (dig "labels" "app.kubernetes.io/name" "" $earlier)) }}
{{- fail (printf "This upgrade would replace the cluster %s by an empty one named %s: set fullnameOverride to %s." $plain $name $plain) }}
{{- end }}
{{- end }}
{{- /* A rollout from these versions would stall at its first pod. Tags tell the version only if they follow the chart's. */}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if and .Values.replicas (dig "status" "replicas" 0 $running) (eq (.Values.image.tag | default .Chart.AppVersion | toString) .Chart.AppVersion) }}
{{- range $running.spec.template.spec.containers }}
{{- if and (eq .name "trivet") (regexMatch `:0\.[1-7]\.\d(@|$)` .image) }}
{{- fail (printf "The pods of %s run %s, which cannot share a cluster with %s: first finish an upgrade to image.tag=0.8.0, or, with no way back, upgrade with replicas=0 and without holdUpgrade, and with replicas=%v once all pods have ended." $name .image $.Chart.AppVersion $.Values.replicas) }}
{{- end }}
{{- end }}
{{- end }}
{{- range $pool, $replicas := include "trivet.pools" . | fromYaml }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "trivet.metadata" (dict "root" $ "name" $pool) }}
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: {{ $pool }} } }
---
apiVersion: apps/v1
kind: StatefulSet
{{ include "trivet.metadata" (dict "root" $ "name" $pool) }}
spec:
  serviceName: {{ $pool }}
  replicas: {{ $replicas }}
  # No pod is ready before a majority runs.
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: {{ $pool }} } }
  template:
    metadata:
      labels:
        {{- include "trivet.labels" (dict "root" $ "app" $pool "labels" $.Values.podLabels) | nindent 8 }}
      annotations: {{ merge (dict "checksum/settings" (include "trivet.settings" $ | sha256sum)) $.Values.podAnnotations | toJson }}
    spec:
      serviceAccountName: {{ $name }}
      # After SIGTERM a node serves on until the cluster can spare it. That makes a rollout wait.
      terminationGracePeriodSeconds: {{ int $.Values.terminationGracePeriodSeconds }}
      {{- include "trivet.pod" $ | nindent 6 }}
      {{- $selector := dict "matchLabels" (dict "app" $pool) }}
      {{- $apart := dict "weight" 100 "podAffinityTerm" (dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector) }}
      {{- $affinity := dict "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" (list $apart)) }}
      affinity:
        {{- include "trivet.override" (dict "defaults" $affinity "given" $.Values.affinity) | nindent 8 }}
      {{- if or $.Values.spreadOverZones $.Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- if $.Values.spreadOverZones }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector: {{ toJson $selector }}
        {{- end }}
        {{- range $.Values.topologySpreadConstraints }}
        - {{ merge (deepCopy .) (ternary dict (dict "labelSelector" $selector) (hasKey . "labelSelector")) | toJson }}
        {{- end }}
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
            - { name: TRIVET_BOOTSTRAP_CONFIG_MAP, value: {{ $name }}-bootstrapped }
            # For a restore of one store from a pipe. An emptyDir would stop `kubectl drain`.
            - { name: TMPDIR, value: /var/lib/trivet }
            {{- if $.Values.holdUpgrade }}
            - { name: TRIVET_HOLD_UPGRADE, value: "true" }
            {{- end }}
            {{- if $tls }}
            - { name: NODE_EXTRA_CA_CERTS, value: /tls/ca.crt }
            {{- end }}
            {{- range $.Values.extraEnv }}
            - {{ toJson . }}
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
            {{- include "trivet.resources" $ | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/trivet }
            - { name: config, mountPath: /etc/trivet }
            {{- if $tls }}
            - { name: tls, mountPath: /tls }
            {{- end }}
            {{- range $.Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - { name: config, configMap: { name: {{ $pool }} } }
        {{- if $tls }}
        - { name: tls, secret: { secretName: {{ quote $tls }} } }
        {{- end }}
        {{- range $.Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    # With the fields that Kubernetes would add, because Argo CD takes them for a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with include "trivet.storageClass" $.Values.storage.className }}
        {{ . }}
        {{- end }}
        resources: { requests: { storage: {{ $.Values.storage.size }} } }
{{- end }}

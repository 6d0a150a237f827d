{{/* `defaults` with the keys of `given` in their place. Unlike `merge` it takes false and 0, and null removes a key. */}}
{{- define "trivet.override" -}}
{{- $result := .defaults -}}
{{- range $key, $value := .given -}}
{{- if kindIs "invalid" $value }}{{ $_ := unset $result $key }}{{ else }}{{ $_ := set $result $key $value }}{{ end -}}
{{- end -}}
{{- toYaml $result -}}
{{- end -}}

{{/* What the pods of nodes and of jobs share. */}}
{{- define "trivet.pod" -}}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- $assigned := toString .Values.assignedUser -}}
{{- if or (eq $assigned "false") (and (ne $assigned "true") (not (.Capabilities.APIVersions.Has "security.openshift.io/v1"))) -}}
{{- $_ := merge $context (dict "runAsUser" 1000 "runAsGroup" 1000 "fsGroup" 1000) -}}
{{- end -}}
enableServiceLinks: false
securityContext:
  {{- include "trivet.override" (dict "defaults" $context "given" .Values.podSecurityContext) | nindent 2 }}
{{- $pullSecrets := .Values.image.pullSecrets }}
{{- range (.Values.global).imagePullSecrets }}
{{- if kindIs "map" . }}{{ $pullSecrets = append $pullSecrets .name }}{{ else }}{{ $pullSecrets = append $pullSecrets . }}{{ end }}
{{- end }}
{{- with uniq $pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $key := list "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "trivet.container" -}}
{{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) -}}
image: {{ include "trivet.image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  {{- include "trivet.override" (dict "defaults" $context "given" .Values.securityContext) | nindent 2 }}
{{- end -}}

{{/* A quantity of Kubernetes, such as 1Gi, as a number. */}}
{{- define "trivet.bytes" -}}
{{- $unit := regexFind "[a-zA-Z]+$" (toString .) -}}
{{- $units := dict "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- mulf (trimSuffix $unit (toString .)) (get $units $unit | default 1) -}}
{{- end -}}

{{/* The resources of a node. Kubernetes refuses a request above its limit. */}}
{{- define "trivet.resources" -}}
{{- $resources := deepCopy .Values.resources -}}
{{- $request := ($resources.requests).memory -}}
{{- $limit := ($resources.limits).memory -}}
{{- if and $request $limit (gt (float64 (include "trivet.bytes" $request)) (float64 (include "trivet.bytes" $limit))) -}}
{{- if ne (toString $limit) "1Gi" -}}
{{- fail (printf "resources.requests.memory is %v, above the limit of %v: change one of them." $request $limit) -}}
{{- end -}}
{{- $_ := set $resources.limits "memory" $request -}}
{{- end -}}
{{- toYaml $resources -}}
{{- end -}}

{{/*
The metadata and spec of a pod that runs `trivet` with `args`. The rest is optional: `token` is the key of its token, `volumes` maps each
directory below / to its volume, `account` is a service account for the API server, and `rclone` gives it the remotes.
*/}}
{{- define "trivet.jobPod" -}}
{{- $ := .root -}}
{{- $jobs := $.Values.jobs | default dict -}}
{{- $volumes := deepCopy (.volumes | default dict) -}}
{{- with include "trivet.tlsSecret" $ -}}
{{- $_ := set $volumes "tls" (dict "secret" (dict "secretName" . "optional" true "items" (list (dict "key" "ca.crt" "path" "ca.crt")))) -}}
{{- end -}}
metadata:
  labels:
    {{- include "trivet.labels" (dict "root" $ "app" (print (include "trivet.name" $) "-job") "labels" $jobs.podLabels) | nindent 4 }}
  {{- with $jobs.podAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  restartPolicy: Never
  automountServiceAccountToken: {{ not (empty .account) }}
  {{- with .account | default (and .rclone $jobs.serviceAccountName) }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  {{- include "trivet.pod" $ | nindent 2 }}
  containers:
    - name: trivet
      {{- include "trivet.container" $ | nindent 6 }}
      args: {{ toJson .args }}
      # Only user 1000 may enter the directory of the image.
      workingDir: /
      env:
        - { name: TRIVET_ENDPOINTS, value: {{ include "trivet.endpoint" $ | quote }} }
        {{- with .token }}
        - { name: TRIVET_TOKEN, valueFrom: { secretKeyRef: { name: {{ include "trivet.secret" $ | quote }}, key: {{ . }} } } }
        {{- end }}
        {{- if $volumes.tls }}
        - { name: NODE_EXTRA_CA_CERTS, value: /tls/ca.crt }
        {{- end }}
        {{- range $.Values.extraEnv }}
        - {{ toJson . }}
        {{- end }}
      {{- with and .rclone ($.Values.rclone).existingSecret }}
      envFrom: [{ secretRef: { name: {{ quote . }} } }]
      {{- end }}
      resources: {{ $jobs.resources | default (fromYaml "{ requests: { cpu: 100m, memory: 128Mi }, limits: { memory: 512Mi } }") | toJson }}
      {{- if or $volumes $.Values.extraVolumeMounts }}
      volumeMounts:
        {{- range $name, $_ := $volumes }}
        - { name: {{ $name }}, mountPath: /{{ $name }} }
        {{- end }}
        {{- range $.Values.extraVolumeMounts }}
        - {{ toJson . }}
        {{- end }}
      {{- end }}
  {{- if or $volumes $.Values.extraVolumes }}
  volumes:
    {{- range $name, $volume := $volumes }}
    - {{ merge (dict "name" $name) $volume | toJson }}
    {{- end }}
    {{- range $.Values.extraVolumes }}
    - {{ toJson . }}
    {{- end }}
  {{- end }}
{{- end -}}

{{/* The branches of a shell's `case` that give each restored pod of `pool` its label. Fails for an unknown pod, because the real one would then vote. */}}
{{- define "trivet.restoredCases" -}}
{{- $poolOf := dict -}}
{{- range $pool, $replicas := include "trivet.pools" .root | fromYaml -}}
{{- range until (int $replicas) -}}
{{- $_ := set $poolOf (printf "%s-%d" $pool .) $pool -}}
{{- end -}}
{{- end -}}
{{- range $pod, $label := ternary .root.Values.restoredVolumes dict (gt (int .root.Values.replicas) 0) -}}
{{- if not (hasKey $poolOf $pod) -}}
{{- fail (printf "restoredVolumes names %s, which is no pod of this release: correct or remove that name." $pod) -}}
{{- else if has (lower $label) (list "true" "false" "yes" "no" "on" "off" "0" "1") -}}
{{- fail (printf "restoredVolumes.%s is a label and no switch: give it a date, for example." $pod) -}}
{{- else if and (eq (int $.root.Values.replicas) 1) (eq (get $poolOf $pod) (include "trivet.name" $.root)) -}}
{{- fail (printf "restoredVolumes names %s, but the only voter cannot catch up from others: remove that name." $pod) -}}
{{- else if eq (get $poolOf $pod) $.pool -}}
{{- printf "%s) export TRIVET_RESTORED=%s;; " $pod $label -}}
{{- end -}}
{{- end -}}
{{- end -}}

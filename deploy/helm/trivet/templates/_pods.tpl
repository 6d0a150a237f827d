{{/* What the pods of nodes and of jobs share. */}}
{{- define "trivet.pod" -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end -}}

{{- define "trivet.container" -}}
image: {{ include "trivet.image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end -}}

{{/*
The pod of a job that runs `trivet` with `args`, under the token with the key `token`.
`volumes` maps each directory below / to its volume.
*/}}
{{- define "trivet.jobPod" -}}
{{- $ := .root -}}
{{- $volumes := deepCopy (.volumes | default dict) -}}
{{- with include "trivet.tlsSecret" $ -}}
{{- $_ := set $volumes "tls" (dict "secret" (dict "secretName" . "optional" true "items" (list (dict "key" "ca.crt" "path" "ca.crt")))) -}}
{{- end -}}
restartPolicy: Never
automountServiceAccountToken: false
{{ include "trivet.pod" $ }}
containers:
  - name: trivet
    {{- include "trivet.container" $ | nindent 4 }}
    args: {{ toJson .args }}
    env:
      - { name: TRIVET_ENDPOINTS, value: {{ include "trivet.endpoint" $ | quote }} }
      {{- with .token }}
      - { name: TRIVET_TOKEN, valueFrom: { secretKeyRef: { name: {{ include "trivet.secret" $ }}, key: {{ . }} } } }
      {{- end }}
      {{- if $volumes.tls }}
      - { name: NODE_EXTRA_CA_CERTS, value: /tls/ca.crt }
      {{- end }}
    resources: { requests: { cpu: 100m, memory: 128Mi }, limits: { memory: 512Mi } }
    {{- with $volumes }}
    volumeMounts:
      {{- range $name, $_ := . }}
      - { name: {{ $name }}, mountPath: /{{ $name }} }
      {{- end }}
volumes:
  {{- range $name, $volume := . }}
  - {{ merge (dict "name" $name) $volume | toJson }}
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
{{- range $pod, $label := .root.Values.restoredVolumes -}}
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

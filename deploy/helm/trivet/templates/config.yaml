{{- $name := include "trivet.name" . }}
{{- $pools := include "trivet.pools" . | fromYaml }}
{{- range $pool, $_ := $pools }}
---
apiVersion: v1
kind: ConfigMap
{{ include "trivet.metadata" (dict "root" $ "name" $pool) }}
data:
  cluster.yml: |
    {{- include "trivet.settings" $ | nindent 4 }}
    nodes:
      {{- /* The voters' file has no read replicas, because all nodes of a file found the cluster together. */}}
      {{- range $set := uniq (list $name $pool) }}
      {{- range until (int (get $pools $set)) }}
      {{- $host := printf "%s-%d.%s" $set . $set }}
      {{ $set }}-{{ . }}: { http: "{{ include "trivet.scheme" $ }}://{{ $host }}.{{ $.Release.Namespace }}.svc:7001", p2p: /{{ if eq ($.Values.ipFamily | default "") "IPv6" }}dns6{{ else }}dns4{{ end }}/{{ $host }}/tcp/7101, data: /var/lib/trivet/node }
      {{- end }}
      {{- end }}
{{- end }}
---
# The pods leave a mark here once the cluster has run. While it is here, pods with empty volumes begin no new cluster.
# This manifest has no `data`, so that an upgrade keeps the mark.
apiVersion: v1
kind: ConfigMap
{{ include "trivet.metadata" (dict "root" $ "name" (print $name "-bootstrapped") "app" $name) }}

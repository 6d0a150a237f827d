{{- range $pool, $_ := include "trivet.pools" . | fromYaml }}
---
# How the nodes find each other. They have to before any of them is ready, and while one waits to stop.
apiVersion: v1
kind: Service
{{ include "trivet.metadata" (dict "root" $ "name" $pool) }}
spec:
  clusterIP: None
  {{- if eq ($.Values.ipFamily | default "") "IPv6" }}
  ipFamilies: [IPv6]
  {{- end }}
  publishNotReadyAddresses: true
  selector: { app: {{ $pool }} }
  # A mesh would otherwise guess the protocols from the names.
  ports: [{ name: http, port: 7001, appProtocol: tcp }, { name: p2p, port: 7101, appProtocol: tcp }]
---
# For clients: any node that is ready takes any request.
apiVersion: v1
kind: Service
{{ include "trivet.metadata" (dict "root" $ "name" (print $pool "-client") "app" $pool "annotations" ($.Values.service).annotations) }}
spec:
  {{- if ne (($.Values.service).type | default "ClusterIP") "ClusterIP" }}
  type: {{ $.Values.service.type }}
  {{- end }}
  {{- if eq ($.Values.ipFamily | default "") "IPv6" }}
  ipFamilies: [IPv6]
  {{- end }}
  selector: { app: {{ $pool }} }
  ports:
    - { name: http, port: 7001, appProtocol: {{ include "trivet.scheme" $ }} }
    {{- if $.Values.redis.enabled }}
    - { name: redis, port: 6379, appProtocol: tcp }
    {{- end }}
{{- end }}

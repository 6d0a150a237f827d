{{- range $pool, $_ := include "trivet.pools" . | fromYaml }}
---
# How the nodes find each other. They have to before any of them is ready, and while one waits to stop.
apiVersion: v1
kind: Service
metadata: { name: {{ $pool }}, labels: { app: {{ $pool }} } }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: {{ $pool }} }
  ports: [{ name: http, port: 7001 }, { name: p2p, port: 7101 }]
---
# For clients: any node that is ready takes any request.
apiVersion: v1
kind: Service
metadata: { name: {{ $pool }}-client, labels: { app: {{ $pool }} } }
spec:
  selector: { app: {{ $pool }} }
  ports:
    - { name: http, port: 7001 }
    {{- if $.Values.redis.enabled }}
    - { name: redis, port: 6379 }
    {{- end }}
{{- end }}

# The voters. Change the number to add or remove members. Three survive the loss of one, and five the loss of two.
replicas: 3
# Nodes that serve clients and never vote, behind the Service NAME-read-client.
readReplicas: 0

image:
  # The image of deploy/Dockerfile, in a registry that your cluster can reach.
  repository: trivet
  # Default: the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# A Secret of your own with the keys `secret` and `admin`, and `monitor` and `backup` for those switches: 32 or more random characters each.
# Without it the chart generates one. Tools that run `helm template`, such as Argo CD, need it, because they would generate new values each time.
existingSecret: ""

# The volume of each node. Kubernetes cannot change these after the installation.
storage:
  size: 10Gi
  className: ""

# The request for CPU decides the number of threads for clients, unless `config.threads` is set.
resources:
  requests: { cpu: 500m, memory: 1Gi }
  limits: { memory: 1Gi }

# More keys of cluster.yml, such as `stores`, `limits` or `log`. A change restarts the pods, one at a time.
config:
  # Stores are read only when the cluster is bootstrapped.
  stores:
    default: { history: 24h }

# HTTPS, and TLS for Redis. Set one of `secretName` and `issuer.name`.
tls:
  # A Secret with tls.crt, tls.key and, for a private CA, ca.crt. The certificate must have the names NAME-client,
  # NAME-client.NAMESPACE.svc and *.NAME.NAMESPACE.svc. With read replicas it needs the same three with NAME-read.
  secretName: ""
  # An issuer of cert-manager, which then makes that certificate.
  issuer: { name: "", kind: Issuer }

# The Redis protocol, at port 6379 of the Services.
redis:
  enabled: false

# The token `monitor`, and resources for the Prometheus Operator.
monitoring:
  enabled: false
  podMonitor: true
  alerts: true
  # The labels by which your Prometheus selects these resources.
  labels: {}

# The token `backup`, and a CronJob that writes backups to the volume NAME-backups. That volume outlives the release.
backup:
  enabled: false
  schedule: "17 3 * * *"
  # The number of backups to keep.
  keep: 14
  size: 20Gi
  className: ""
  # A claim of your own, instead of NAME-backups.
  existingClaim: ""

# Restores a backup during `helm install`. Upgrades ignore it.
restore:
  # The claim with the backup, such as trivet-backups.
  claim: ""
  # Default: the newest scheduled backup.
  file: ""

# The pods whose volume was put back from a snapshot or another copy, each with a label of your choice: { trivet-0: "2027-01-31" }.
# Such a node catches up before it votes again, once for each label. A change restarts the pods, one at a time.
restoredVolumes: {}

# Opens the port between nodes only to nodes, and the other ports only to the peers in `from`.
networkPolicy:
  enabled: false
  # Peers of a NetworkPolicy. Include your Prometheus. Default: all pods of this namespace.
  from: [{ podSelector: {} }]

# Spreads the pods evenly over the zones. They always prefer different machines.
spreadOverZones: false
nodeSelector: {}
tolerations: []
podAnnotations: {}

# How long a pod that must stop may wait until the cluster can spare it.
terminationGracePeriodSeconds: 86400

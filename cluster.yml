# An example. `npm start` reads data/cluster.yml instead; see "Run the example file" in docs/configuration.md.
#
# One file for all nodes of a deployment; each starts with `trivet start --config cluster.yml --node n1`.
# `trivet init n1=host1 n2=host2 n3=host3` makes one with the keys that belong to it; `trivet keygen --data DIR` makes a single key and prints
# its peer id. Every value may be "${ENV}".
# `nodes`, `stores` and `tokens` seed the cluster once, at bootstrap. Afterwards its own state is the truth, and mistakes in
# `stores` and `tokens`, unset variables too, are only warnings.

cluster: example

# Gives each node without a `peer` below its first key, so that one text starts them all (docs/kubernetes.md):
# secret: ${TRIVET_SECRET}

nodes: # where clients and the other nodes reach each of them
  n1:
    http: http://127.0.0.1:7001
    p2p: /ip4/127.0.0.1/tcp/7101
    peer: ${TRIVET_PEER_N1}
    data: ./data/n1
  n2:
    http: http://127.0.0.1:7002
    p2p: /ip4/127.0.0.1/tcp/7102
    peer: ${TRIVET_PEER_N2}
    data: ./data/n2
  n3:
    http: http://127.0.0.1:7003
    p2p: /ip4/127.0.0.1/tcp/7103
    peer: ${TRIVET_PEER_N3}
    data: ./data/n3

# Where this node listens, when that is not where others reach it:
# listen: { http: 0.0.0.0:7001, p2p: /ip4/0.0.0.0/tcp/7101 }
# For programs that speak the Redis protocol (docs/redis.md):
# listen: { redis: 127.0.0.1:7201 }

# HTTPS; the files are read again when they change. Required beyond loopback, unless TLS ends at a proxy or mesh and
# http.insecureBeyondLoopback says so.
# tls: { cert: /etc/trivet/tls.crt, key: /etc/trivet/tls.key }

http:
  insecureBeyondLoopback: false
  trustProxy: false
  shutdownDelay: 1s # how long a stopping node goes on serving, so that clients can go elsewhere
  openToLoopback: false # /metrics without a token, on this machine
  cors: { origins: [] } # of pages in browsers that may call: ["https://app.example.com"]

stores: # `default` is always there
  default: { history: 24h } # keeps replaced and deleted values
  sessions: { ttl: 1h, maxValueBytes: 65536 } # also maxKeys: 100000, maxBytes: 1GiB

tokens: # secrets of 32 visible ASCII characters or more, without blanks; kept as hashes
  - { name: admin, admin: true, secret: "${TRIVET_ADMIN_TOKEN}" }
  - name: cart
    stores: [default, { store: sessions, access: read }]
    secret: ${CART_TOKEN}

# Who may exchange a JWT for a secret (docs/login.md). Read again on SIGHUP.
# logins:
#   - { name: pods, issuer: kubernetes, audience: trivet, contains: { /kubernetes.io/namespace: shop }, stores: [default] }

limits:
  keyBytes: 4096
  valueBytes: 4194304
  # atomicKeys: 10000 # refuses larger atomic requests, so that other clients wait less

raft:
  heartbeat: 200ms
  election: 1s # an election timeout is drawn from 1 to 1.5 times this

# How the store of Mattermost's apps answers: as its documentation says, or with strict: true as its code does (docs/mattermost.md).
mattermost:
  strict: false
  valueBytes: 8192 # the largest value an app may store

# What the nodes log: debug tells of every request. Read again on SIGHUP; --log-level and TRIVET_LOG_LEVEL come first.
log: { level: info }

# Threads that serve clients beside the thread of the node; 0: the node serves them itself. By the number of cores where it is left out.
# threads: 2

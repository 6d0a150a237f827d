# Three nodes on one machine, with Prometheus and Grafana: `docker compose -f deploy/compose.yml up`, and nothing before it.
# docs/kubernetes.md says how to use it. Compose 2.23.1 or later.

name: trivet

configs:
  # The same text for all three. Their keys follow from the secret, so nobody needs to know any before.
  cluster:
    content: |
      cluster: compose
      secret: "$${TRIVET_SECRET}"
      nodes:
        n1: { http: "http://n1:7001", p2p: /dns4/n1/tcp/7101, data: /var/lib/trivet }
        n2: { http: "http://n2:7001", p2p: /dns4/n2/tcp/7101, data: /var/lib/trivet }
        n3: { http: "http://n3:7001", p2p: /dns4/n3/tcp/7101, data: /var/lib/trivet }
      listen: { http: 0.0.0.0:7001, p2p: /ip4/0.0.0.0/tcp/7101 }
      # The ports below are open to this machine alone.
      http: { insecureBeyondLoopback: true }
      tokens:
        - { name: admin, admin: true, secret: "$${TRIVET_ADMIN_TOKEN}" }
        - { name: prometheus, monitor: true, secret: "$${TRIVET_PROMETHEUS_TOKEN}" }
  prometheus:
    content: |
      global: { scrape_interval: 5s }
      rule_files: [/etc/prometheus/alerts.yml]
      scrape_configs:
        - job_name: trivet
          authorization: { credentials_file: /run/trivet/prometheus }
          static_configs: [{ targets: ["n1:7001", "n2:7001", "n3:7001"] }]
  grafana-source:
    content: |
      apiVersion: 1
      datasources: [{ name: Prometheus, uid: prometheus, type: prometheus, url: "http://prometheus:9090", isDefault: true }]
  grafana-boards:
    content: |
      apiVersion: 1
      providers: [{ name: Trivet, type: file, options: { path: /var/lib/grafana/dashboards } }]

x-node: &node
  image: trivet
  restart: unless-stopped
  # A node that stops hands leadership over first.
  stop_grace_period: 60s
  depends_on: { secrets: { condition: service_completed_successfully } }
  configs: [{ source: cluster, target: /etc/trivet/cluster.yml }]

x-environment: &environment
  TRIVET_SECRET_FILE: /run/trivet/cluster
  TRIVET_ADMIN_TOKEN_FILE: /run/trivet/admin
  TRIVET_PROMETHEUS_TOKEN_FILE: /run/trivet/prometheus
  # While this file exists, nodes that have all lost their volumes begin no new cluster.
  TRIVET_BOOTSTRAP_MARK: /run/trivet/bootstrapped
  TRIVET_ENDPOINTS: http://n1:7001 http://n2:7001 http://n3:7001

services:
  # Generates the secrets once, into a persistent volume.
  secrets:
    image: trivet
    build: { context: .., dockerfile: deploy/Dockerfile }
    entrypoint: [sh, -euc]
    command:
      - |
        cd /run/trivet
        chmod 711 .
        for name in cluster admin prometheus; do
          [ -s $$name ] || (umask 077 && node -p 'crypto.randomBytes(32).toString("hex")' > $$name.new && mv $$name.new $$name)
        done
        chmod 644 prometheus
    volumes: ["secrets:/run/trivet"]

  n1:
    <<: *node
    environment: { <<: *environment, TRIVET_NODE: n1 }
    ports: ["127.0.0.1:7001:7001"]
    volumes: ["n1:/var/lib/trivet", "secrets:/run/trivet"]
  n2:
    <<: *node
    environment: { <<: *environment, TRIVET_NODE: n2 }
    ports: ["127.0.0.1:7002:7001"]
    volumes: ["n2:/var/lib/trivet", "secrets:/run/trivet"]
  n3:
    <<: *node
    environment: { <<: *environment, TRIVET_NODE: n3 }
    ports: ["127.0.0.1:7003:7001"]
    volumes: ["n3:/var/lib/trivet", "secrets:/run/trivet"]

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    depends_on: { secrets: { condition: service_completed_successfully } }
    configs: [{ source: prometheus, target: /etc/prometheus/prometheus.yml }]
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      ["./alerts.yml:/etc/prometheus/alerts.yml:ro", "secrets:/run/trivet:ro", "prometheus:/prometheus"]

  grafana:
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    # Anonymous and read-only. Without the last setting the default admin could still log in to the API.
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_AUTH_BASIC_ENABLED: "false"
    configs:
      - { source: grafana-source, target: /etc/grafana/provisioning/datasources/prometheus.yml }
      - { source: grafana-boards, target: /etc/grafana/provisioning/dashboards/trivet.yml }
    ports: ["127.0.0.1:3000:3000"]
    volumes: ["./grafana.json:/var/lib/grafana/dashboards/trivet.json:ro"]

volumes:
  secrets:
  n1:
  n2:
  n3:
  prometheus:

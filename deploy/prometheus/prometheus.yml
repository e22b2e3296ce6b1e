# Scrapes one local node and evaluates the alert rules. See docs/operations/monitoring.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: carillon
    static_configs:
      - targets: ["127.0.0.1:7070"] # list every node of the cluster
    # With TLS and authentication:
    # scheme: https
    # tls_config: {ca_file: ca.pem}
    # authorization: {credentials_file: carillon.token}

# Scrapes one kvctl cluster and evaluates its alert rules. See docs/operating/MONITORING.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

# Alerts are delivered only if an Alertmanager is configured.
# alerting:
#   alertmanagers:
#     - static_configs:
#         - targets: ["alertmanager.internal:9093"]

scrape_configs:
  # Use one job per cluster, with a name that starts with "kvctl". List every server directly, not
  # through a load balancer.
  - job_name: kvctl
    static_configs:
      # These are the `metrics_listen` addresses, which serve plain HTTP.
      - targets: ["kv1.internal:2381", "kv2.internal:2381", "kv3.internal:2381"]
    # To scrape over TLS, list the `http` addresses instead, and add the following lines. The
    # client certificate is needed only if the servers set `client_ca`.
    # scheme: https
    # tls_config:
    #   ca_file: certs/ca.crt
    #   cert_file: certs/prometheus.crt
    #   key_file: certs/prometheus.key

  # The address of `kvctl backup run --metrics`. The name must start with "backup-kvctl".
  # - job_name: backup-kvctl
  #   static_configs:
  #     - targets: ["backup.internal:9379"]

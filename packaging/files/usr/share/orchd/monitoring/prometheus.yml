# A Prometheus configuration that discovers and scrapes all nodes of an orchd cluster through the
# managers' API.
#
# Replace manager.example.com with a manager's address, or better with a name that resolves to all
# managers (orchctl api enable --name NAME). Put these files into /etc/prometheus/orchd:
#   api-ca.pem   the output of: orchctl api ca
#   token        the output of: orchctl token create prometheus --role viewer

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - /usr/share/orchd/monitoring/alerts.yml

# The rules' alerts reach nobody without an Alertmanager.
alerting:
  alertmanagers:
    - static_configs:
        - targets: ["127.0.0.1:9093"]

scrape_configs:
  # One job for each cluster. The alert rules need a name that begins with "orchd".
  - job_name: orchd
    scheme: https
    tls_config: &tls
      ca_file: /etc/prometheus/orchd/api-ca.pem
    authorization: &token
      # Prometheus 2.42 has no default for this in http_sd_configs.
      type: Bearer
      credentials_file: /etc/prometheus/orchd/token
    http_sd_configs:
      - url: https://manager.example.com:2374/orch/metrics/targets
        refresh_interval: 60s
        tls_config: *tls
        authorization: *token

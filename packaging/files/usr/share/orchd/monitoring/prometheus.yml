# A Prometheus configuration that discovers all nodes of an orchd cluster and scrapes them.
#
# Replace manager.example.com, and put these files into /etc/prometheus/orchd:
#   ca.pem          the CA that signed each host's --tlscert
#   read-token      the token in the managers' --read-token-file
#   metrics-token   the token in the hosts' --metrics-token-file

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - /usr/share/orchd/monitoring/alerts.yml

scrape_configs:
  # One job for each cluster. The alert rules need a name that begins with "orchd".
  - job_name: orchd
    # Each host's certificate must name the address that the host has in the cluster.
    scheme: https
    tls_config:
      ca_file: /etc/prometheus/orchd/ca.pem
    authorization:
      credentials_file: /etc/prometheus/orchd/metrics-token

    # Repeat this entry for each manager, so that hosts are found while one manager is down.
    dockerswarm_sd_configs:
      # With tcp:// in place of https://, Prometheus would use neither TLS nor the token.
      - host: https://manager.example.com:2376
        role: nodes
        port: 9325
        refresh_interval: 60s
        tls_config:
          ca_file: /etc/prometheus/orchd/ca.pem
        authorization:
          credentials_file: /etc/prometheus/orchd/read-token

    # Alerts and graphs show a host's name. Remove this if two hosts have the same name.
    relabel_configs:
      - source_labels: [__meta_dockerswarm_node_hostname]
        regex: (.+)
        target_label: instance

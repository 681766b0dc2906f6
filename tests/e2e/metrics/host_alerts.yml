# Tests of the alert rules about single hosts, for `promtool test rules`.

rule_files:
  - ../../../packaging/files/usr/share/orchd/monitoring/alerts.yml

tests:
  - name: engine is down if it is away for longer than a restart takes
    interval: 1m
    input_series:
      - series: 'orchd_engine_up{job="orchd", instance="n1"}'
        values: 0x3 1
      - series: 'orchd_engine_up{job="orchd", instance="n2"}'
        values: 1 0 0 1 1
    alert_rule_test:
      - {alertname: OrchdEngineDown, eval_time: 1m, exp_alerts: []}
      - alertname: OrchdEngineDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: orchd, instance: n1, severity: warning}
            exp_annotations:
              summary: Docker Engine on n1 is not responding.
              description: Run `systemctl status docker` and `orchctl doctor` on that host.
      - {alertname: OrchdEngineDown, eval_time: 4m, exp_alerts: []}

  - name: loop is failing from its first fault until it has recovered
    interval: 1m
    input_series:
      - series: 'orchd_loop_healthy{job="orchd", instance="n1", loop="certificates"}'
        values: 1 1 0 1 1 1
    alert_rule_test:
      - {alertname: OrchdLoopFailing, eval_time: 1m, exp_alerts: []}
      - alertname: OrchdLoopFailing
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: orchd, instance: n1, loop: certificates, severity: warning}
            exp_annotations:
              summary: The loop "certificates" of orchd on n1 panics or hangs.
              description: Run `orchctl doctor` on that host.
      - {alertname: OrchdLoopFailing, eval_time: 5m, exp_alerts: []}

  - name: host is not active, whatever its other states are
    interval: 1m
    input_series:
      - series: 'orchd_membership{job="orchd", instance="n1", state="active"}'
        values: 0x6 1
      - series: 'orchd_membership{job="orchd", instance="n1", state="error"}'
        values: 1 0 1 0 1 0 1 0
      - series: 'orchd_membership{job="orchd", instance="n2", state="active"}'
        values: 1x7
      - series: 'orchd_membership{job="orchd", instance="n2", state="error"}'
        values: 0x7
    alert_rule_test:
      - {alertname: OrchdHostNotActive, eval_time: 4m, exp_alerts: []}
      - alertname: OrchdHostNotActive
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: orchd, instance: n1, severity: warning}
            exp_annotations:
              summary: Host n1 is not active in the cluster.
              description: >-
                Run `orchctl info` on that host to see the reason. A locked manager needs `orchctl
                swarm unlock`.
      - {alertname: OrchdHostNotActive, eval_time: 7m, exp_alerts: []}

  - name: certificate of one hour is overdue only after the latest time for its renewal
    interval: 1m
    input_series:
      - series: 'orchd_certificate_start_timestamp_seconds{job="orchd", instance="n1"}'
        values: 0x55 3360x5
      - series: 'orchd_certificate_expiry_timestamp_seconds{job="orchd", instance="n1"}'
        values: 3600x55 6960x5
    alert_rule_test:
      - {alertname: OrchdCertificateNotRenewed, eval_time: 49m, exp_alerts: []}
      - alertname: OrchdCertificateNotRenewed
        eval_time: 53m
        exp_alerts:
          - exp_labels: {job: orchd, instance: n1, severity: warning}
            exp_annotations:
              summary: The node certificate of n1 is overdue for renewal.
              description: >-
                Run `orchctl doctor` on that host to check its clock and its connection to the managers.
                Check the external CA if there is one.
      - {alertname: OrchdCertificateNotRenewed, eval_time: 56m, exp_alerts: []}

  - name: certificate of 90 days is overdue with 10 days left, but not with 18
    interval: 1m
    input_series:
      - series: 'orchd_certificate_start_timestamp_seconds{job="orchd", instance="n1"}'
        values: -6912000+0x5
      - series: 'orchd_certificate_expiry_timestamp_seconds{job="orchd", instance="n1"}'
        values: 864000x5
      - series: 'orchd_certificate_start_timestamp_seconds{job="orchd", instance="n2"}'
        values: -6220800+0x5
      - series: 'orchd_certificate_expiry_timestamp_seconds{job="orchd", instance="n2"}'
        values: 1555200x5
    alert_rule_test:
      - alertname: OrchdCertificateNotRenewed
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: orchd, instance: n1, severity: warning}
            exp_annotations:
              summary: The node certificate of n1 is overdue for renewal.
              description: >-
                Run `orchctl doctor` on that host to check its clock and its connection to the managers.
                Check the external CA if there is one.

  - name: table is reported when it stays more than 80 % full
    interval: 1m
    input_series:
      - series: 'orchd_table_entries{job="orchd", instance="n1", table="flows"}'
        values: 850x14 700
      - series: 'orchd_table_capacity_entries{job="orchd", instance="n1", table="flows"}'
        values: 1000x15
      - series: 'orchd_table_entries{job="orchd", instance="n1", table="backends"}'
        values: 800x15
      - series: 'orchd_table_capacity_entries{job="orchd", instance="n1", table="backends"}'
        values: 1000x15
    alert_rule_test:
      - {alertname: OrchdTableFilling, eval_time: 9m, exp_alerts: []}
      - alertname: OrchdTableFilling
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: orchd, instance: n1, table: flows, severity: warning}
            exp_annotations:
              summary: Table flows on n1 is 85% full.
              description: >-
                Run `orchctl net ls` on that host. For the table flows, `orchctl net services` shows
                whose connections fill it, and the option --flow-table-size of orchd makes it
                larger.
      - {alertname: OrchdTableFilling, eval_time: 15m, exp_alerts: []}

  - name: drops are reported if they continue and their reason is not a normal one
    interval: 1m
    input_series:
      - series: 'orchd_dropped_packets_total{job="orchd", instance="n1", reason="no-port-left"}'
        values: 0+5x15 75x10
      - series: 'orchd_dropped_packets_total{job="orchd", instance="n1", reason="no-key"}'
        values: 0+5x15 75x10
      - series: 'orchd_dropped_packets_total{job="orchd", instance="n1", reason="multicast"}'
        values: 0+5x25
      - series: 'orchd_dropped_packets_total{job="orchd", instance="n1", reason="flow-table-full"}'
        values: 0 900x25
      - series: 'orchd_dropped_packets_total{job="orchd", instance="n1", reason="not-encrypted"}'
        values: 0 900x25
    alert_rule_test:
      - {alertname: OrchdConnectionsDropped, eval_time: 10m, exp_alerts: []}
      - alertname: OrchdConnectionsDropped
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: orchd, instance: n1, reason: no-port-left, severity: warning}
            exp_annotations:
              summary: Host n1 has no room for new connections (no-port-left).
              description: >-
                Run `orchctl net drops` on that host to see what is exhausted, and `orchctl flows` to
                see the connections that use it.
      - {alertname: OrchdConnectionsDropped, eval_time: 21m, exp_alerts: []}
      - {alertname: OrchdEncryptedTrafficDropped, eval_time: 10m, exp_alerts: []}
      - alertname: OrchdEncryptedTrafficDropped
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: orchd, instance: n1, reason: no-key, severity: warning}
            exp_annotations:
              summary: Host n1 drops packets of encrypted networks (no-key).
              description: >-
                Run `orchctl info` on a manager to see which host cannot encrypt, and `orchctl
                doctor` on that host.
      - {alertname: OrchdEncryptedTrafficDropped, eval_time: 21m, exp_alerts: []}

  - name: target is reported only if it belongs to a job of orchd
    interval: 1m
    input_series:
      - series: 'up{job="orchd", instance="n1"}'
        values: 0x6 1
      - series: 'up{job="orchd", instance="n2"}'
        values: 1x7
      - series: 'up{job="other"}'
        values: 0x7
    alert_rule_test:
      - {alertname: OrchdTargetDown, eval_time: 4m, exp_alerts: []}
      - alertname: OrchdTargetDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: orchd, instance: n1, severity: warning}
            exp_annotations:
              summary: Prometheus gets no metrics from n1.
              description: >-
                Run `orchctl info` on that host. If orchd responds, see the error on the Prometheus
                targets page.
      - {alertname: OrchdTargetDown, eval_time: 7m, exp_alerts: []}

# Tests of the alert rules about memory and disks. The leader changes as in cluster_alerts.yml.

rule_files:
  - ../../../packaging/files/usr/share/orchd/monitoring/alerts.yml

tests:
  - name: node with nearly full memory
    interval: 1m
    input_series:
      - series: 'orchd_node_memory_used_bytes{job="orchd", instance="n1", node="n3", node_id="c"}'
        values: 95x2 stale
      - series: 'orchd_node_memory_used_bytes{job="orchd", instance="n2", node="n3", node_id="c"}'
        values: _x4 95x60
      - series: 'orchd_node_memory_bytes{job="orchd", instance="n1", node="n3", node_id="c"}'
        values: 100x2 stale
      - series: 'orchd_node_memory_bytes{job="orchd", instance="n2", node="n3", node_id="c"}'
        values: _x4 100x60
    alert_rule_test:
      - {alertname: OrchdNodeMemoryFull, eval_time: 9m, exp_alerts: []}
      - alertname: OrchdNodeMemoryFull
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: orchd, node: n3, node_id: c, severity: warning}
            exp_annotations:
              summary: Node n3 uses 95% of its memory.
              description: >-
                Run `orchctl node usage` and `orchctl stats` on a manager to see what fills it.

  - name: node with a nearly full disk
    interval: 1m
    input_series:
      - series: 'orchd_node_disk_used_bytes{job="orchd", instance="n1", node="n3", node_id="c"}'
        values: 95x2 stale
      - series: 'orchd_node_disk_used_bytes{job="orchd", instance="n2", node="n3", node_id="c"}'
        values: _x4 95x60
      - series: 'orchd_node_disk_bytes{job="orchd", instance="n1", node="n3", node_id="c"}'
        values: 100x2 stale
      - series: 'orchd_node_disk_bytes{job="orchd", instance="n2", node="n3", node_id="c"}'
        values: _x4 100x60
    alert_rule_test:
      - {alertname: OrchdNodeDiskFull, eval_time: 9m, exp_alerts: []}
      - alertname: OrchdNodeDiskFull
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: orchd, node: n3, node_id: c, severity: warning}
            exp_annotations:
              summary: Node n3 uses 95% of the engine's disk.
              description: >-
                Run `docker system df` on that node to see what fills it.

  - name: OOM kills of a service add up over a change of the leader
    interval: 1m
    input_series:
      - series: 'orchd_service_oom_kills_total{job="orchd", instance="n1", service="web"}'
        values: 7 8 8 stale
      - series: 'orchd_service_oom_kills_total{job="orchd", instance="n2", service="web"}'
        values: _x4 9x5 10x60
    alert_rule_test:
      - {alertname: OrchdRepeatedOomKills, eval_time: 9m, exp_alerts: []}
      - alertname: OrchdRepeatedOomKills
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: orchd, service: web, severity: warning}
            exp_annotations:
              summary: Service web ran out of memory 3 times in an hour.
              description: >-
                Run `orchctl why web` on a manager to compare its peak with its limit.

  - name: OOM kills of a node count, but not a reset of its counter
    interval: 1m
    input_series:
      - series: 'orchd_node_oom_kills_total{job="orchd", instance="n1", node="n3", node_id="c"}'
        values: 9x9 0x9 4x10
    alert_rule_test:
      - {alertname: OrchdNodeOomKills, eval_time: 19m, exp_alerts: []}
      - alertname: OrchdNodeOomKills
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: orchd, node: n3, node_id: c, severity: warning}
            exp_annotations:
              summary: The kernel of node n3 keeps killing processes for lack of memory.
              description: >-
                Run `journalctl -k --grep oom` on that node to see which ones.

  - name: cluster that would not survive the loss of its largest node
    interval: 1m
    input_series:
      - series: 'orchd_failover_shortfall_bytes{job="orchd", instance="n1"}'
        values: 1048576x2 stale
      - series: 'orchd_failover_shortfall_bytes{job="orchd", instance="n2"}'
        values: _x4 1048576x60
    alert_rule_test:
      - {alertname: OrchdNoRoomForFailover, eval_time: 29m, exp_alerts: []}
      - alertname: OrchdNoRoomForFailover
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: orchd, severity: warning}
            exp_annotations:
              summary: Without the largest node, 1MiB of memory would be missing.
              description: >-
                Run `orchctl plan lose NODE` on a manager, and add a node or memory.

# Tests of the alert rules about services and the cluster, for `promtool test rules`.
#
# Where a series is there for n1 and for n2, the leader changes: n1 has it until minute 2, no host
# in minute 3, and n2 from minute 4 on. An alert must fire as early as without that change.

rule_files:
  - ../../../packaging/files/usr/share/orchd/monitoring/alerts.yml

tests:
  - name: service without a running task is down, unless it is stopped or a job
    interval: 1m
    input_series:
      - series: 'orchd_service_tasks_wanted{job="orchd", instance="n1", service="web"}'
        values: 2x2 stale
      - series: 'orchd_service_tasks_wanted{job="orchd", instance="n2", service="web"}'
        values: _x4 2x60
      - series: 'orchd_service_tasks{job="orchd", instance="n1", service="web", state="running"}'
        values: 0x2 stale
      - series: 'orchd_service_tasks{job="orchd", instance="n2", service="web", state="running"}'
        values: _x4 0x5 1x10
      - series: 'orchd_service_tasks_wanted{job="orchd", instance="n2", service="stopped"}'
        values: 0x20
      - series: 'orchd_service_tasks{job="orchd", instance="n2", service="stopped", state="running"}'
        values: 0x20
      - series: 'orchd_service_tasks_wanted{job="orchd", instance="n2", service="backup"}'
        values: 1x20
      - series: 'orchd_service_tasks{job="orchd", instance="n2", service="backup", state="running"}'
        values: 0x20
      - series: 'orchd_job_failed{job="orchd", instance="n2", service="backup"}'
        values: 0x20
    alert_rule_test:
      - {alertname: OrchdServiceDown, eval_time: 4m, exp_alerts: []}
      - alertname: OrchdServiceDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: orchd, service: web, severity: critical}
            exp_annotations:
              summary: Service web has no running tasks.
              description: Run `orchctl why web` on a manager to see the reason.
      - {alertname: OrchdServiceDown, eval_time: 10m, exp_alerts: []}

  - name: service with too few running tasks lacks tasks, unless it is a job
    interval: 1m
    input_series:
      - series: 'orchd_service_tasks_wanted{job="orchd", instance="n1", service="web"}'
        values: 5x2 stale
      - series: 'orchd_service_tasks_wanted{job="orchd", instance="n2", service="web"}'
        values: _x4 5x60
      - series: 'orchd_service_tasks{job="orchd", instance="n1", service="web", state="running"}'
        values: 3x2 stale
      - series: 'orchd_service_tasks{job="orchd", instance="n2", service="web", state="running"}'
        values: _x4 3x15 5x10
      - series: 'orchd_service_tasks_wanted{job="orchd", instance="n2", service="backup"}'
        values: 9x30
      - series: 'orchd_service_tasks{job="orchd", instance="n2", service="backup", state="running"}'
        values: 1x30
      - series: 'orchd_job_failed{job="orchd", instance="n2", service="backup"}'
        values: 0x30
    alert_rule_test:
      - {alertname: OrchdTasksMissing, eval_time: 14m, exp_alerts: []}
      - alertname: OrchdTasksMissing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: orchd, service: web, severity: warning}
            exp_annotations:
              summary: Service web is missing 2 of its tasks.
              description: Run `orchctl why web` on a manager to see the reason.
      - {alertname: OrchdTasksMissing, eval_time: 20m, exp_alerts: []}
      - {alertname: OrchdServiceDown, eval_time: 15m, exp_alerts: []}

  - name: a crash loop has its own alert, and other problems share one
    interval: 1m
    input_series:
      - series: 'orchd_problem{job="orchd", instance="n1", kind="CrashLoop", object="web"}'
        values: _x6 1x8 stale
      - series: 'orchd_problem{job="orchd", instance="n1", kind="TokenExpiring", object="ci"}'
        values: 1x30
    alert_rule_test:
      - {alertname: OrchdProblem, eval_time: 4m, exp_alerts: []}
      - alertname: OrchdProblem
        eval_time: 13m
        exp_alerts:
          - exp_labels: {job: orchd, kind: TokenExpiring, object: ci, severity: warning}
            exp_annotations:
              summary: ci has the problem TokenExpiring.
              description: Run `orchctl why` on a manager to see the reason.
      - {alertname: OrchdCrashLoop, eval_time: 5m, exp_alerts: []}
      - alertname: OrchdCrashLoop
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: orchd, service: web, severity: warning}
            exp_annotations:
              summary: Tasks of service web fail repeatedly.
              description: >-
                Run `orchctl why web` on a manager to see the last error, and `orchctl service logs
                web` to see their output.
      - {alertname: OrchdCrashLoop, eval_time: 20m, exp_alerts: []}

  - name: update is stuck after half an hour
    interval: 1m
    input_series:
      - series: 'orchd_service_update_unfinished{job="orchd", instance="n1", service="web"}'
        values: 1x2 stale
      - series: 'orchd_service_update_unfinished{job="orchd", instance="n2", service="web"}'
        values: _x4 1x30 0x5
      - series: 'orchd_service_update_unfinished{job="orchd", instance="n1", service="db"}'
        values: 1x2 stale
      - series: 'orchd_service_update_unfinished{job="orchd", instance="n2", service="db"}'
        values: _x4 1x10 0x30
    alert_rule_test:
      - {alertname: OrchdUpdateStuck, eval_time: 29m, exp_alerts: []}
      - alertname: OrchdUpdateStuck
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: orchd, service: web, severity: warning}
            exp_annotations:
              summary: The update of service web is paused or stuck.
              description: >-
                Run `orchctl service ps web` on a manager to see the new tasks. `orchctl service
                rollback web` reverts it.
      - {alertname: OrchdUpdateStuck, eval_time: 35m, exp_alerts: []}

  - name: start on another copy of a volume is reported until it is resolved
    interval: 1m
    input_series:
      - series: 'orchd_volume_switched{job="orchd", instance="n1", service="db", slot="1", volume="data", node="n3", earlier_node="n2"}'
        values: 1x3 stale
    alert_rule_test:
      - alertname: OrchdVolumeSwitched
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: orchd, service: db, slot: "1", volume: data, node: n3, earlier_node: n2, severity: critical}
            exp_annotations:
              summary: Task db.1 uses the copy of volume data on n3, and left its data on n2.
              description: >-
                Return with `orchctl volume revert db.1 n2`, or stay with `orchctl volume accept
                db.1`. Neither deletes anything.
      - {alertname: OrchdVolumeSwitched, eval_time: 10m, exp_alerts: []}

  - name: backup is overdue from its deadline until the next one succeeds
    interval: 1m
    input_series:
      - series: 'orchd_volume_backup_deadline_timestamp_seconds{job="orchd", instance="n1", volume="data"}'
        values: 300x9 3600x5
    alert_rule_test:
      - {alertname: OrchdBackupOverdue, eval_time: 4m, exp_alerts: []}
      - alertname: OrchdBackupOverdue
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: orchd, volume: data, severity: critical}
            exp_annotations:
              summary: The last successful backup of volume data is too old.
              description: >-
                Run `orchctl volume inspect data` on a manager to see why the
                last attempt failed. `orchctl volume backup data` tries again.
      - {alertname: OrchdBackupOverdue, eval_time: 11m, exp_alerts: []}

  - name: backup of the swarm is overdue or incomplete until the next one succeeds
    interval: 1m
    input_series:
      - series: 'orchd_swarm_backup_deadline_timestamp_seconds{job="orchd", instance="n1"}'
        values: 300x9 3600x5
      - series: 'orchd_swarm_backup_missing_artifacts{job="orchd", instance="n1"}'
        values: 2x9 0x5
    alert_rule_test:
      - {alertname: OrchdSwarmBackupOverdue, eval_time: 4m, exp_alerts: []}
      - alertname: OrchdSwarmBackupOverdue
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: orchd, severity: critical}
            exp_annotations:
              summary: The last successful backup of the swarm is too old.
              description: >-
                Run `orchctl swarm backup-schedule show` on a manager to see why the last attempt
                failed. `orchctl swarm backup-schedule run` tries again.
      - alertname: OrchdSwarmBackupIncomplete
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: orchd, severity: warning}
            exp_annotations:
              summary: The last backup of the swarm lacks images or files.
              description: >-
                Run `orchctl swarm backup-schedule show` on a manager to see which. Bring back a
                node that has them, or push them again.
      - {alertname: OrchdSwarmBackupOverdue, eval_time: 11m, exp_alerts: []}
      - {alertname: OrchdSwarmBackupIncomplete, eval_time: 11m, exp_alerts: []}

  - name: move is reported if it keeps failing
    interval: 1m
    input_series:
      - series: 'orchd_volume_move_failed{job="orchd", instance="n1", volume="data"}'
        values: 1x20
    alert_rule_test:
      - {alertname: OrchdVolumeMoveFailed, eval_time: 10m, exp_alerts: []}
      - alertname: OrchdVolumeMoveFailed
        eval_time: 17m
        exp_alerts:
          - exp_labels: {job: orchd, volume: data, severity: warning}
            exp_annotations:
              summary: Volume data must leave its node, and cannot be moved.
              description: >-
                Run `orchctl volume inspect data` on a manager to see the cause.
                Its tasks stay where they are until then.

  - name: failed job is reported at once, and also while no manager leads
    interval: 1m
    input_series:
      - series: 'orchd_job_failed{job="orchd", instance="n1", service="backup"}'
        values: 0 1 1 stale
      - series: 'orchd_job_failed{job="orchd", instance="n2", service="backup"}'
        values: _x4 1x5 0x5
    alert_rule_test:
      - {alertname: OrchdJobFailed, eval_time: 0m, exp_alerts: []}
      - alertname: OrchdJobFailed
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: orchd, service: backup, severity: warning}
            exp_annotations:
              summary: A task of job backup has failed and will not be restarted.
              description: >-
                Run `orchctl service logs backup` on a manager to see its output. Then run the
                job again, or remove it.
      - {alertname: OrchdJobFailed, eval_time: 10m, exp_alerts: []}

  - name: skipped run is reported until another run begins
    interval: 1m
    input_series:
      - series: 'orchd_job_run_skipped{job="orchd", instance="n1", service="backup"}'
        values: 1x19 0x5
    alert_rule_test:
      - {alertname: OrchdJobRunSkipped, eval_time: 14m, exp_alerts: []}
      - alertname: OrchdJobRunSkipped
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: orchd, service: backup, severity: warning}
            exp_annotations:
              summary: Job backup has missed a run; its previous run may be stuck.
              description: Run `orchctl why backup` on a manager to see the reason.
      - {alertname: OrchdJobRunSkipped, eval_time: 20m, exp_alerts: []}

  - name: waiting tasks are reported as those of a job only for jobs
    interval: 1m
    input_series:
      - series: 'orchd_service_tasks{job="orchd", instance="n1", service="backup", state="waiting"}'
        values: 1x2 stale
      - series: 'orchd_service_tasks{job="orchd", instance="n2", service="backup", state="waiting"}'
        values: _x4 1x15 0x5
      - series: 'orchd_job_failed{job="orchd", instance="n1", service="backup"}'
        values: 0x2 stale
      - series: 'orchd_job_failed{job="orchd", instance="n2", service="backup"}'
        values: _x4 0x60
      - series: 'orchd_service_tasks{job="orchd", instance="n1", service="web", state="waiting"}'
        values: 1x2 stale
      - series: 'orchd_service_tasks{job="orchd", instance="n2", service="web", state="waiting"}'
        values: _x4 1x60
    alert_rule_test:
      - {alertname: OrchdJobWaiting, eval_time: 14m, exp_alerts: []}
      - alertname: OrchdJobWaiting
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: orchd, service: backup, severity: warning}
            exp_annotations:
              summary: Tasks of job backup are pending.
              description: Run `orchctl why backup` on a manager to see the reason.
      - {alertname: OrchdJobWaiting, eval_time: 20m, exp_alerts: []}

  - name: cluster has no leader when none of its managers has one
    interval: 1m
    input_series:
      - series: 'orchd_manager_has_leader{job="orchd", instance="n1"}'
        values: 0x10
      - series: 'orchd_manager_has_leader{job="orchd", instance="n3"}'
        values: 1 0 1 1 0x3 1x3
      - series: 'orchd_manager_has_leader{job="orchd-other", instance="m1"}'
        values: 1x10
    alert_rule_test:
      - {alertname: OrchdNoLeader, eval_time: 1m, exp_alerts: []}
      - {alertname: OrchdNoLeader, eval_time: 3m, exp_alerts: []}
      - alertname: OrchdNoLeader
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: orchd, severity: critical}
            exp_annotations:
              summary: The cluster has no leader, so failed tasks are not replaced.
              description: >-
                Run `orchctl info` on each manager. For a quorum, more than half of them must be
                running, unlocked and able to reach each other.
      - {alertname: OrchdNoLeader, eval_time: 8m, exp_alerts: []}

  - name: two of three managers are too few, but not four of five or the only one
    interval: 1m
    input_series:
      - series: 'orchd_raft_voters{job="orchd", instance="n1"}'
        values: 3x2 stale
      - series: 'orchd_raft_voters{job="orchd", instance="n2"}'
        values: _x4 3x60
      - series: 'orchd_raft_voters_ready{job="orchd", instance="n1"}'
        values: 2x2 stale
      - series: 'orchd_raft_voters_ready{job="orchd", instance="n2"}'
        values: _x4 2x10 3x5
      - series: 'orchd_raft_voters{job="orchd-five"}'
        values: 5x20
      - series: 'orchd_raft_voters_ready{job="orchd-five"}'
        values: 4x20
      - series: 'orchd_raft_voters{job="orchd-one"}'
        values: 1x20
      - series: 'orchd_raft_voters_ready{job="orchd-one"}'
        values: 1x20
    alert_rule_test:
      - {alertname: OrchdTooFewManagers, eval_time: 9m, exp_alerts: []}
      - alertname: OrchdTooFewManagers
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: orchd, severity: critical}
            exp_annotations:
              summary: The cluster loses its quorum if one more manager fails.
              description: >-
                Run `orchctl node ls` on a manager. Start the missing managers, or replace them with
                `orchctl node demote` and `orchctl node promote`. Use three or five.
      - {alertname: OrchdTooFewManagers, eval_time: 15m, exp_alerts: []}

  - name: node is reported if it is away for longer than a reboot takes
    interval: 1m
    input_series:
      - series: 'orchd_node_ready{job="orchd", instance="n1", node="n4", node_id="d"}'
        values: 0x2 stale
      - series: 'orchd_node_ready{job="orchd", instance="n2", node="n4", node_id="d"}'
        values: _x4 0x5 1x5
      - series: 'orchd_node_ready{job="orchd", instance="n1", node="n5", node_id="e"}'
        values: 0x2 stale
      - series: 'orchd_node_ready{job="orchd", instance="n2", node="n5", node_id="e"}'
        values: _x4 1x10
    alert_rule_test:
      - {alertname: OrchdNodeNotReady, eval_time: 4m, exp_alerts: []}
      - alertname: OrchdNodeNotReady
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: orchd, node: n4, node_id: d, severity: warning}
            exp_annotations:
              summary: Node n4 is not ready.
              description: >-
                Run `orchctl doctor` on that host. If it is gone for good, run `orchctl node rm d`
                on a manager.
      - {alertname: OrchdNodeNotReady, eval_time: 10m, exp_alerts: []}

  - name: unfit node is reported if that lasts longer than an upgrade of its engine
    interval: 1m
    input_series:
      - series: 'orchd_node_unfit{job="orchd", instance="n1", node="n4", node_id="d"}'
        values: 1x4 0x5
    alert_rule_test:
      - {alertname: OrchdNodeUnfit, eval_time: 1m, exp_alerts: []}
      - alertname: OrchdNodeUnfit
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: orchd, node: n4, node_id: d, severity: warning}
            exp_annotations:
              summary: Node n4 is reachable, but cannot run tasks.
              description: >-
                Run `orchctl node ls` for the cause. Tasks with local data wait for this node.
      - {alertname: OrchdNodeUnfit, eval_time: 6m, exp_alerts: []}

  - name: fault of an encrypted tunnel is reported if it lasts, also under a new leader
    interval: 1m
    input_series:
      - series: 'orchd_node_encryption_fault{job="orchd", instance="n1", node="n4", node_id="d"}'
        values: 1x2 stale
      - series: 'orchd_node_encryption_fault{job="orchd", instance="n2", node="n4", node_id="d"}'
        values: _x4 1x5 0x5
      - series: 'orchd_node_encryption_fault{job="orchd", instance="n2", node="n5", node_id="e"}'
        values: _x4 1 0x10
    alert_rule_test:
      - {alertname: OrchdEncryptionFault, eval_time: 4m, exp_alerts: []}
      - alertname: OrchdEncryptionFault
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: orchd, node: n4, node_id: d, severity: warning}
            exp_annotations:
              summary: The encrypted tunnel of node n4 has a fault.
              description: Run `orchctl info` on a manager to see the reason, such as a closed port.
      - {alertname: OrchdEncryptionFault, eval_time: 10m, exp_alerts: []}

  - name: addresses are low only if all subnets of a network together are nearly full
    interval: 1m
    input_series:
      - series: 'orchd_network_addresses{job="orchd", instance="n1", network="shop", subnet="10.0.1.0/24"}'
        values: 250x2 stale
      - series: 'orchd_network_addresses{job="orchd", instance="n2", network="shop", subnet="10.0.1.0/24"}'
        values: _x4 250x60
      - series: 'orchd_network_addresses_free{job="orchd", instance="n1", network="shop", subnet="10.0.1.0/24"}'
        values: 10x2 stale
      - series: 'orchd_network_addresses_free{job="orchd", instance="n2", network="shop", subnet="10.0.1.0/24"}'
        values: _x4 10x15 30x5
      - series: 'orchd_network_addresses{job="orchd", instance="n2", network="wide", subnet="10.0.2.0/24"}'
        values: 250x30
      - series: 'orchd_network_addresses_free{job="orchd", instance="n2", network="wide", subnet="10.0.2.0/24"}'
        values: 0x30
      - series: 'orchd_network_addresses{job="orchd", instance="n2", network="wide", subnet="10.0.3.0/24"}'
        values: 250x30
      - series: 'orchd_network_addresses_free{job="orchd", instance="n2", network="wide", subnet="10.0.3.0/24"}'
        values: 200x30
    alert_rule_test:
      - {alertname: OrchdAddressesLow, eval_time: 14m, exp_alerts: []}
      - alertname: OrchdAddressesLow
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: orchd, network: shop, severity: warning}
            exp_annotations:
              summary: Network shop has 4% of its addresses left.
              description: >-
                New tasks will wait. Run `orchctl network inspect shop` on a manager to see its
                subnets, and move services to a larger network.
      - {alertname: OrchdAddressesLow, eval_time: 20m, exp_alerts: []}

  - name: cluster metrics are missing if no target is the leader
    interval: 1m
    input_series:
      - series: 'up{job="orchd", instance="n3"}'
        values: 1x30
      - series: 'orchd_raft_voters{job="orchd", instance="n1"}'
        values: 3x2 stale
      - series: 'orchd_raft_voters{job="orchd", instance="n2"}'
        values: _x4 3x5 stale
    alert_rule_test:
      - {alertname: OrchdClusterMetricsMissing, eval_time: 5m, exp_alerts: []}
      - {alertname: OrchdClusterMetricsMissing, eval_time: 14m, exp_alerts: []}
      - alertname: OrchdClusterMetricsMissing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: orchd, severity: critical}
            exp_annotations:
              summary: >-
                Prometheus gets no metrics from a leader, so no alert about services can fire.
              description: >-
                Run `orchctl node ls` on a manager to find the leader. It must be a target of Prometheus.

  - name: cluster metrics are missing if there is no target at all
    interval: 1m
    input_series:
      - series: 'up{job="other"}'
        values: 1x10
    alert_rule_test:
      - alertname: OrchdClusterMetricsMissing
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: >-
                Prometheus gets no metrics from a leader, so no alert about services can fire.
              description: >-
                Run `orchctl node ls` on a manager to find the leader. It must be a target of Prometheus.

  - name: objects without series are reported by their kind
    interval: 1m
    input_series:
      - series: 'orchd_omitted_objects{job="orchd", instance="n1", kind="services"}'
        values: 40x2 stale
      - series: 'orchd_omitted_objects{job="orchd", instance="n2", kind="services"}'
        values: _x4 40x60
      - series: 'orchd_omitted_objects{job="orchd", instance="n1", kind="nodes"}'
        values: 0x2 stale
      - series: 'orchd_omitted_objects{job="orchd", instance="n2", kind="nodes"}'
        values: _x4 0x60
    alert_rule_test:
      - {alertname: OrchdObjectsOmitted, eval_time: 14m, exp_alerts: []}
      - alertname: OrchdObjectsOmitted
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: orchd, kind: services, severity: warning}
            exp_annotations:
              summary: 40 services have no metrics, because there are too many.
              description: >-
                No alert fires for them. Watch them with `orchctl service ls`, `orchctl node ls` or
                `orchctl net services`.

  - name: floating IP without a holder
    interval: 1m
    input_series:
      - series: 'orchd_floating_ip_available{job="orchd", instance="n1", address="192.0.2.50"}'
        values: 1 0 1 1 0x10
    alert_rule_test:
      - {alertname: OrchdFloatingIpUnavailable, eval_time: 5m, exp_alerts: []}
      - alertname: OrchdFloatingIpUnavailable
        eval_time: 7m
        exp_alerts:
          - exp_labels: {job: orchd, address: 192.0.2.50, severity: critical}
            exp_annotations:
              summary: No node announces the floating IP 192.0.2.50.
              description: Run `orchctl address ls` on a manager to see why.

# Alert rules for Prometheus. Each cluster is one job, whose name begins with "orchd".
#
# Only the leader has the series about the cluster. When another manager leads, they have another
# "instance", and are missing for a moment. So the rules leave that label out, and keep each series
# for two minutes with last_over_time: an alert neither ends nor begins to wait again. While there
# are values of two leaders, the better one counts. Scrape at least once a minute.

groups:
  - name: orchd-services
    rules:
      # Only jobs have the series orchd_job_failed. They have their own rules below.
      - alert: OrchdServiceDown
        expr: |
          min by (job, service) (last_over_time(orchd_service_tasks_wanted[2m])) > 0
          and max by (job, service) (last_over_time(orchd_service_tasks{state="running"}[2m])) == 0
          unless on (job, service) last_over_time(orchd_job_failed[2m])
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Service {{ $labels.service }} has no running tasks.
          description: Run `orchctl why {{ $labels.service }}` on a manager to see the reason.

      - alert: OrchdTasksMissing
        expr: |
          min by (job, service) (last_over_time(orchd_service_tasks_wanted[2m]))
          - max by (job, service) (last_over_time(orchd_service_tasks{state="running"}[2m])) > 0
          unless on (job, service) last_over_time(orchd_job_failed[2m])
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Service {{ $labels.service }} is missing {{ $value }} of its tasks.
          description: Run `orchctl why {{ $labels.service }}` on a manager to see the reason.

      # The kinds of problems that no other rule covers.
      - alert: OrchdProblem
        expr: |
          max by (job, kind, object) (last_over_time(orchd_problem{
            kind=~"Unhealthy|WakeRefused|MemoryShortage|NetworkFilling|DeploymentUnfinished|RestoreFailed|.*BackupFailed|BackupPassedOver|RetentionFailed|VerificationFailed|VolumeUnavailable|.*Recover.*|NodeDiskFull|Token.*|ReceiverFailing"
          }[2m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.object }} has the problem {{ $labels.kind }}."
          description: Run `orchctl why` on a manager to see the reason.

      - alert: OrchdClientsFailing
        expr: |
          max by (job, kind, object) (orchd_problem{kind=~"PortRefusing|HttpRouteFailing"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Clients of {{ $labels.object }} get errors.
          description: Run `orchctl why` on a manager to see the reason.

      - alert: OrchdCrashLoop
        expr: |
          max by (job, service) (label_replace(
            last_over_time(orchd_problem{kind="CrashLoop"}[2m]), "service", "$1", "object", "(.*)"
          ))
        labels: {severity: warning}
        annotations:
          summary: Tasks of service {{ $labels.service }} fail repeatedly.
          description: >-
            Run `orchctl why {{ $labels.service }}` on a manager to see the last error, and
            `orchctl service logs {{ $labels.service }}` to see their output.

      - alert: OrchdUpdateStuck
        expr: min by (job, service) (last_over_time(orchd_service_update_unfinished[2m])) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The update of service {{ $labels.service }} is paused or stuck.
          description: >-
            Run `orchctl service ps {{ $labels.service }}` on a manager to see the new tasks.
            `orchctl service rollback {{ $labels.service }}` reverts it.

      - alert: OrchdVolumeSwitched
        expr: max without (instance) (last_over_time(orchd_volume_switched[2m])) == 1
        labels: {severity: critical}
        annotations:
          summary: >-
            Task {{ $labels.service }}.{{ $labels.slot }} uses the copy of volume
            {{ $labels.volume }} on {{ $labels.node }}, and left its data on
            {{ $labels.earlier_node }}.
          description: >-
            Return with `orchctl volume revert {{ $labels.service }}.{{ $labels.slot }}
            {{ $labels.earlier_node }}`, or stay with `orchctl volume accept
            {{ $labels.service }}.{{ $labels.slot }}`. Neither deletes anything.

      - alert: OrchdFloatingIpUnavailable
        expr: max by (job, address) (last_over_time(orchd_floating_ip_available[1m])) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No node announces the floating IP {{ $labels.address }}.
          description: Run `orchctl address ls` on a manager to see why.

      - alert: OrchdHttpCertificateFailing
        expr: max by (job, certificate) (last_over_time(orchd_http_certificate_failing[2m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The certificate of {{ $labels.certificate }} cannot be issued or renewed.
          description: Run `orchctl certificate ls` on a manager to see why.

      - alert: OrchdHttpCertificateExpiring
        expr: |
          max by (job, certificate)
            (last_over_time(orchd_http_certificate_expiry_timestamp_seconds[2m])) < time() + 3 * 86400
          and on (job, certificate) last_over_time(orchd_http_certificate_failing[2m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The certificate of {{ $labels.certificate }} has less than 3 days left.
          description: Run `orchctl certificate ls` on a manager to see why it is not renewed.

      - alert: OrchdHttpRouteProblem
        expr: max by (job, service) (last_over_time(orchd_http_route_problems[2m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A host name of service {{ $labels.service }} has a problem.
          description: Run `orchctl http ls` on a manager to see which one, and why.

      - alert: OrchdBackupOverdue
        expr: >-
          time() > max by (job, volume)
          (last_over_time(orchd_volume_backup_deadline_timestamp_seconds[2m]))
        labels: {severity: critical}
        annotations:
          summary: The last successful backup of volume {{ $labels.volume }} is too old.
          description: >-
            Run `orchctl volume inspect {{ $labels.volume }}` on a manager to see why the
            last attempt failed. `orchctl volume backup {{ $labels.volume }}` tries again.

      - alert: OrchdSwarmBackupOverdue
        expr: >-
          time() > max by (job)
          (last_over_time(orchd_swarm_backup_deadline_timestamp_seconds[2m]))
        labels: {severity: critical}
        annotations:
          summary: The last successful backup of the swarm is too old.
          description: >-
            Run `orchctl swarm backup-schedule show` on a manager to see why the last attempt
            failed. `orchctl swarm backup-schedule run` tries again.

      - alert: OrchdSwarmBackupIncomplete
        expr: min by (job) (last_over_time(orchd_swarm_backup_missing_artifacts[2m])) > 0
        labels: {severity: warning}
        annotations:
          summary: The last backup of the swarm lacks images or files.
          description: >-
            Run `orchctl swarm backup-schedule show` on a manager to see which. Bring back a
            node that has them, or push them again.

      - alert: OrchdVolumeMoveFailed
        expr: min by (job, volume) (last_over_time(orchd_volume_move_failed[2m])) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Volume {{ $labels.volume }} must leave its node, and cannot be moved.
          description: >-
            Run `orchctl volume inspect {{ $labels.volume }}` on a manager to see the cause.
            Its tasks stay where they are until then.

      - alert: OrchdJobFailed
        expr: min by (job, service) (last_over_time(orchd_job_failed[2m])) == 1
        labels: {severity: warning}
        annotations:
          summary: A task of job {{ $labels.service }} has failed and will not be restarted.
          description: >-
            Run `orchctl service logs {{ $labels.service }}` on a manager to see its output.
            Then run the job again, or remove it.

      - alert: OrchdJobRunSkipped
        expr: min by (job, service) (last_over_time(orchd_job_run_skipped[2m])) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Job {{ $labels.service }} has missed a run; its previous run may be stuck.
          description: Run `orchctl why {{ $labels.service }}` on a manager to see the reason.

      - alert: OrchdJobWaiting
        expr: |
          min by (job, service) (last_over_time(orchd_service_tasks{state="waiting"}[2m])) > 0
          and on (job, service) last_over_time(orchd_job_failed[2m])
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Tasks of job {{ $labels.service }} are pending.
          description: Run `orchctl why {{ $labels.service }}` on a manager to see the reason.

  - name: orchd-cluster
    rules:
      - alert: OrchdNoLeader
        expr: max by (job) (orchd_manager_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster has no leader, so failed tasks are not replaced.
          description: >-
            Run `orchctl info` on each manager. For a quorum, more than half of them must be
            running, unlocked and able to reach each other.

      # A majority is floor(voters / 2) + 1. A cluster with one manager is taken to be intended.
      - alert: OrchdTooFewManagers
        expr: |
          max by (job) (
            last_over_time(orchd_raft_voters_ready[2m])
            - (floor(last_over_time(orchd_raft_voters[2m]) / 2) + 1)
          ) < 1
          and min by (job) (last_over_time(orchd_raft_voters[2m])) > 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The cluster loses its quorum if one more manager fails.
          description: >-
            Run `orchctl node ls` on a manager. Start the missing managers, or replace them with
            `orchctl node demote` and `orchctl node promote`. Use three or five.

      - alert: OrchdNodeNotReady
        expr: max by (job, node, node_id) (last_over_time(orchd_node_ready[2m])) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node }} is not ready.
          description: >-
            Run `orchctl doctor` on that host. If it is gone for good, run
            `orchctl node rm {{ $labels.node_id }}` on a manager.

      - alert: OrchdNodeUnfit
        expr: min by (job, node, node_id) (last_over_time(orchd_node_unfit[2m])) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node }} is reachable, but cannot run tasks.
          description: Run `orchctl node ls` for the cause. Tasks with local data wait for this node.

      - alert: OrchdEncryptionFault
        expr: min by (job, node, node_id) (last_over_time(orchd_node_encryption_fault[2m])) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The encrypted tunnel of node {{ $labels.node }} has a fault.
          description: Run `orchctl info` on a manager to see the reason, such as a closed port.

      # A full subnet is harmless while another subnet of the network has room.
      - alert: OrchdAddressesLow
        expr: |
          max by (job, network) (
            sum without (subnet) (last_over_time(orchd_network_addresses_free[2m]))
            / sum without (subnet) (last_over_time(orchd_network_addresses[2m]))
          ) < 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Network {{ $labels.network }} has {{ $value | humanizePercentage }} of its addresses left.
          description: >-
            New tasks will wait. Run `orchctl network inspect {{ $labels.network }}` on a manager to
            see its subnets, and move services to a larger network.

  - name: orchd-memory
    rules:
      - alert: OrchdNodeMemoryFull
        expr: |
          min by (job, node, node_id) (
            last_over_time(orchd_node_memory_used_bytes[2m]) / last_over_time(orchd_node_memory_bytes[2m])
          ) > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node }} uses {{ $value | humanizePercentage }} of its memory.
          description: >-
            Run `orchctl node usage` and `orchctl stats` on a manager to see what fills it.

      - alert: OrchdNodeDiskFull
        expr: |
          min by (job, node, node_id) (
            last_over_time(orchd_node_disk_used_bytes[2m]) / last_over_time(orchd_node_disk_bytes[2m])
          ) > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node }} uses {{ $value | humanizePercentage }} of the engine's disk.
          description: >-
            Run `docker system df` on that node to see what fills it.

      - alert: OrchdRepeatedOomKills
        expr: |
          max by (job, service) (max_over_time(orchd_service_oom_kills_total[1h]))
          - min by (job, service) (min_over_time(orchd_service_oom_kills_total[1h])) >= 3
        labels: {severity: warning}
        annotations:
          summary: Service {{ $labels.service }} ran out of memory {{ $value }} times in an hour.
          description: >-
            Run `orchctl why {{ $labels.service }}` on a manager to compare its peak with its limit.

      - alert: OrchdNodeOomKills
        expr: max by (job, node, node_id) (increase(orchd_node_oom_kills_total[1h])) >= 3
        labels: {severity: warning}
        annotations:
          summary: The kernel of node {{ $labels.node }} keeps killing processes for lack of memory.
          description: >-
            Run `journalctl -k --grep oom` on that node to see which ones.

      - alert: OrchdNoRoomForFailover
        expr: min by (job) (last_over_time(orchd_failover_shortfall_bytes[2m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Without the largest node, {{ $value | humanize1024 }}B of memory would be missing.
          description: >-
            Run `orchctl plan lose NODE` on a manager, and add a node or memory.

  - name: orchd-hosts
    rules:
      - alert: OrchdEngineDown
        expr: orchd_engine_up == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Docker Engine on {{ $labels.instance }} is not responding.
          description: Run `systemctl status docker` and `orchctl doctor` on that host.

      - alert: OrchdLoopFailing
        expr: min_over_time(orchd_loop_healthy[2m]) == 0
        labels: {severity: warning}
        annotations:
          summary: The loop "{{ $labels.loop }}" of orchd on {{ $labels.instance }} panics or hangs.
          description: Run `orchctl doctor` on that host.

      - alert: OrchdHostNotActive
        expr: max without (state) (orchd_membership{state="active"}) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Host {{ $labels.instance }} is not active in the cluster.
          description: >-
            Run `orchctl info` on that host to see the reason. A locked manager needs
            `orchctl swarm unlock`.

      # A certificate may live for an hour or for months. It is renewed while 20 % or more are left.
      - alert: OrchdCertificateNotRenewed
        expr: |
          (orchd_certificate_expiry_timestamp_seconds - time())
          / (orchd_certificate_expiry_timestamp_seconds - orchd_certificate_start_timestamp_seconds)
          < 0.15
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The node certificate of {{ $labels.instance }} is overdue for renewal.
          description: >-
            Run `orchctl doctor` on that host to check its clock and its connection to the managers. Check
            the external CA if there is one.

      - alert: OrchdTableFilling
        expr: orchd_table_entries / orchd_table_capacity_entries > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            Table {{ $labels.table }} on {{ $labels.instance }} is
            {{ $value | humanizePercentage }} full.
          description: >-
            Run `orchctl net ls` on that host. For the table flows, `orchctl net services` shows
            whose connections fill it, and the option --flow-table-size of orchd makes it larger.

      # One burst is in the range for five minutes, so it does not fire this rule or the next one.
      - alert: OrchdConnectionsDropped
        expr: |
          rate(orchd_dropped_packets_total{
            reason=~"flow-table-full|no-port-left|ingress-collision"
          }[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Host {{ $labels.instance }} has no room for new connections ({{ $labels.reason }}).
          description: >-
            Run `orchctl net drops` on that host to see what is exhausted, and `orchctl flows` to see
            the connections that use it.

      - alert: OrchdEncryptedTrafficDropped
        expr: rate(orchd_dropped_packets_total{reason=~"no-key|not-encrypted"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            Host {{ $labels.instance }} drops packets of encrypted networks ({{ $labels.reason }}).
          description: >-
            Run `orchctl info` on a manager to see which host cannot encrypt, and `orchctl doctor`
            on that host.

  - name: orchd-monitoring
    rules:
      - alert: OrchdTargetDown
        expr: up{job=~"orchd.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Prometheus gets no metrics from {{ $labels.instance }}.
          description: >-
            Run `orchctl info` on that host. If orchd responds, see the error on the Prometheus
            targets page.

      - alert: OrchdClusterMetricsMissing
        expr: |
          (count by (job) (up{job=~"orchd.*"}) unless on (job) orchd_raft_voters)
          or absent(up{job=~"orchd.*"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus gets no metrics from a leader, so no alert about services can fire.
          description: >-
            Run `orchctl node ls` on a manager to find the leader. It must be a target of Prometheus.

      - alert: OrchdObjectsOmitted
        expr: max by (job, kind) (last_over_time(orchd_omitted_objects[2m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} {{ $labels.kind }} have no metrics, because there are too many."
          description: >-
            No alert fires for them. Watch them with `orchctl service ls`, `orchctl node ls` or
            `orchctl net services`.

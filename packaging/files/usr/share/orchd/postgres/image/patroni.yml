# start-patroni.sh adds the names and the passwords.
scope: postgres

etcd3:
  hosts: [etcd-1:2379, etcd-2:2379, etcd-3:2379]

bootstrap:
  initdb: [data-checksums, encoding: UTF8]
  # Read only at the first start. Later, use "patronictl edit-config".
  dcs:
    # A commit waits for a standby, and only that standby can be promoted.
    synchronous_mode: true
    synchronous_mode_strict: true
    # The shortest lock that Patroni allows. loop_wait + 2 * retry_timeout must not exceed it.
    ttl: 20
    loop_wait: 1
    retry_timeout: 9
    # How long WAL is kept for an absent member, up to max_slot_wal_keep_size.
    member_slots_ttl: 30d
    postgresql:
      use_pg_rewind: true
      parameters:
        max_slot_wal_keep_size: 4GB
        wal_retrieve_retry_interval: 1s
        # Ends the sessions of lost clients, and so releases their locks.
        tcp_keepalives_idle: 30
        tcp_keepalives_interval: 5

postgresql:
  listen: "*:5432"
  data_dir: /data/postgres
  pgpass: /tmp/pgpass
  use_unix_socket: true
  basebackup: [checkpoint: fast]
  pg_hba:
    - local all all peer
    - host all all all scram-sha-256
    - host replication replicator all scram-sha-256

watchdog:
  mode: "off"

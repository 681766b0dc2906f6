# PostgreSQL on three nodes, with synchronous replication and automatic failover. Clients connect to
# db:5432, which leads to the primary. Copy this directory, then:
#
#   (umask 077; for name in postgres patroni; do openssl rand -hex 16 >$name.password; done)
#   orchctl compose up --wait
#
# For backups and recovery, see "Replicated PostgreSQL" in the user guide.

x-member: &member
  build: ./image
  image: ${COMPOSE_PROJECT_NAME}-patroni
  restart: always
  stop_grace_period: 1m
  # This driver rotates its files. Patroni logs a line every second.
  logging: {driver: local}

x-deploy: &deploy
  replicas: 3
  placement: {max_replicas_per_node: 1}
  # Patroni needs a moment to choose another synchronous standby.
  update_config: {delay: 10s}
  rollback_config: {delay: 10s}

services:
  db:
    <<: *member
    command: sh /opt/start-patroni.sh
    hostname: "db-{{.Task.Slot}}"
    networks: [default, election]
    volumes: ["db:/data"]
    secrets: [postgres-password, patroni-password]
    shm_size: 256m
    depends_on:
      etcd: {condition: service_healthy}
    healthcheck:
      # An update continues only when the new standby replicates.
      test: sh /opt/healthy.sh
      interval: 5s
      start_period: 10m
    deploy:
      <<: *deploy
      labels:
        orch.endpoint.primary: http://:8008/primary
        # Below Patroni's retry_timeout, so that a slow backup causes no failover.
        orch.volumes.backup.max-pause: 8s

  # It holds the leader lock. It has no authentication, so keep other services off its network.
  etcd:
    <<: *member
    command: sh /opt/start-etcd.sh
    hostname: "etcd-{{.Task.Slot}}"
    networks: [election]
    volumes: ["etcd:/data"]
    # A member cannot rejoin with old data, and Patroni fills an empty etcd again.
    x-orch: {backup: false}
    healthcheck:
      test: curl -fs http://127.0.0.1:2379/health
      interval: 5s
      start_period: 1m
    deploy: *deploy

networks:
  election:
    internal: true

volumes:
  db:
    name: "${COMPOSE_PROJECT_NAME}_db-{{.Task.Slot}}"
  etcd:
    name: "${COMPOSE_PROJECT_NAME}_etcd-{{.Task.Slot}}"

secrets:
  # Of the superuser "postgres".
  postgres-password:
    file: ./postgres.password
  # For replication, and for changes through Patroni's API.
  patroni-password:
    file: ./patroni.password

name: sales
x-orch:
  backup: {schedule: "@yearly", to: offsite, keep: daily=7}
services:
  db:
    image: postgres
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 1s, retries: 60}
  cache:
    image: redis:7
    command: [redis-server, --protected-mode, "no", --dir, /data]
    volumes: ["/data"]
  app:
    image: postgres
    command: sleep 1d
    init: true
    stop_signal: SIGTERM
    depends_on:
      db: {condition: service_healthy}
    environment:
      PGHOST: db
      PGUSER: postgres
      # An order is a file, then its row, then its key.
      SELL: |
        psql -qc 'create table if not exists orders (name text)'
        until [ -e /tmp/stop ]; do
          name=$$(cat /proc/sys/kernel/random/uuid)
          touch /uploads/$$name
          psql -qc "insert into orders values ('$$name')" || exit
          printf 'SET %s x\r\nQUIT\r\n' $$name | nc cache 6379 >/dev/null
        done
        rm /tmp/stop
    volumes: ["uploads:/uploads"]
volumes: {uploads: }

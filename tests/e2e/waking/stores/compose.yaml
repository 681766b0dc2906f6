# No service has a health check.
services:
  db:
    image: postgres
    # Each later start is a recovery, which takes a second or more on any machine.
    command:
      - sh
      - -ec
      - |
        cd /var/lib/postgresql/data
        if [ -e PG_VERSION ]; then
          echo "restore_command = 'sleep 0.5; false'" >postgresql.auto.conf
          touch recovery.signal
        fi
        exec start-postgres
    ports: ["15432:5432"]
    volumes: ["db:/var/lib/postgresql/data"]
  cache:
    image: redis:7
    # Loading takes a second or more on any machine.
    command: >-
      redis-server --protected-mode no --dir /data --enable-debug-command yes
      --key-load-delay -10 --loading-process-events-interval-bytes 65536
    ports: ["16379:6379"]
    volumes: ["cache:/data"]
  app:
    image: redis:7
    init: true
    stop_signal: SIGKILL
    ports: ["8080:80"]
    tmpfs: [/tmp, /www]
    command: sh -c 'redis-cli -h cache dbsize >/www/keys 2>&1; exec httpd -f -h /www'
    depends_on: [cache]
volumes:
  db:
  cache:

services:
  db:
    image: postgres
    ports: ["5432:5432"]
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck:
      test: pg_isready -h 127.0.0.1 -U postgres
      interval: 1s
      retries: 100
  migrate:
    image: postgres
    command: >-
      psql -h db -U postgres -c "create table if not exists migrations (); insert into migrations default values;
      create table if not exists visits (number serial)"
    depends_on:
      db: { condition: service_healthy }
  web:
    image: postgres
    ports: ["8080:80", "[::]:8080:80"]
    # Hides the image's volume, which would tie the web server to its node.
    tmpfs: /var/lib/postgresql/data
    stop_signal: SIGKILL
    command:
      - sh
      - -ec
      - |
        test ${COMMIT:-good} != broken
        # Fails, and is not restarted, if the database is not there first.
        psql -h db -U postgres -Atc "select 'migrations: ' || count(*) from migrations"
        # A connection pool, and some memory.
        sleep 1d | psql -h db -U postgres &
        dd if=/dev/zero bs=${MEBIBYTES:-1}M count=1 | sleep 1d &
        mkdir -p /www/cgi-bin
        printf '#!/bin/sh\necho Content-Type: text/plain\necho\npsql -h db -U postgres -qAtc "%s"\n' \
          "insert into visits default values returning number" >/www/cgi-bin/visit
        chmod +x /www/cgi-bin/visit
        # It runs before it listens.
        sleep 2
        exec httpd -f -h /www
    depends_on:
      migrate: { condition: service_completed_successfully }
volumes:
  data:

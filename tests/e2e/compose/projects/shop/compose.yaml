services:
  proxy:
    image: nginx:1
    ports: ["8101:80"]
    volumes: ["./proxy.conf:/etc/nginx/conf.d/default.conf"]
    depends_on: [app]
    restart: always
  app:
    build: ./app
    environment: {PGHOST: db, PGUSER: postgres}
    depends_on:
      db: {condition: service_healthy}
    stop_signal: SIGKILL
  db:
    image: postgres
    volumes: ["./init.sql:/docker-entrypoint-initdb.d/init.sql:ro"]
    environment: {RELEASE: "${RELEASE:-1}"}
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 1s, start_period: 60s}
    mem_limit: 256m

services:
  redis:
    image: redis:7
    command: redis-server --protected-mode no --appendonly yes --dir /data
    volumes: ["store:/data"]
    healthcheck: {test: redis-cli ping, interval: 1s}
  migrate:
    image: redis:7
    command: redis-cli -h redis incr schema
    depends_on:
      redis: {condition: service_healthy}
  app:
    image: redis:7
    command: sh -c 'redis-cli -h redis get schema >/tmp/schema && exec httpd -f -h /tmp'
    ports: ["8102:80"]
    stop_signal: SIGKILL
    depends_on:
      migrate: {condition: service_completed_successfully}
volumes:
  store:

x-orch:
  backup: {schedule: "@yearly", to: offsite, keep: last=2}
services:
  web:
    build: {context: web, args: {COMMIT: "${COMMIT:-0}"}}
    command: httpd -f -h /static
    stop_signal: SIGKILL
    environment: {RELEASE: "${RELEASE:-0}"}
    labels: {orch.http.80.hosts: site.test}
    volumes: ["./static:/static:ro"]
    configs: [settings]
    deploy:
      replicas: 2
      update_config: {parallelism: 2, monitor: 1ms}
  db:
    image: busybox:1.35
    command: sh -c 'date >/data/row; exec sleep 1d'
    stop_signal: SIGKILL
    volumes: ["data:/data"]
networks:
  default:
    driver_opts: {encrypted: "true"}
volumes:
  data:
configs:
  settings: {content: "release ${RELEASE:-0}"}

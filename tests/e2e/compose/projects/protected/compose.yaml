name: wiki
x-idle: &idle
  image: busybox:1.35
  command: sleep 1d
  stop_signal: SIGKILL
x-orch:
  backup:
    schedule: ${SCHEDULE:-@hourly}
    to: offsite
services:
  db:
    <<: *idle
    volumes: [pages:/pages, ./uploads:/uploads]
  cache:
    <<: *idle
    volumes: [cache:/cache]
    x-orch: {backup: false}
  web:
    <<: *idle
    scale: 3
volumes:
  pages:
  cache:

name: main
x-orch:
  backup: {schedule: "@daily", to: offsite}
services:
  db:
    image: busybox:1.35
    command: sleep 1d
    stop_grace_period: 2s
    volumes: [data:/data, /anon]
volumes:
  data:

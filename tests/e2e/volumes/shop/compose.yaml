x-orch:
  backup: {schedule: "@yearly", to: offsite, keep: last=1}
services:
  db:
    image: busybox:1.35
    command: sleep 1d
    stop_signal: SIGKILL
    volumes: [rows:/rows, log:/log, ./uploads:/uploads]
volumes:
  rows:
  log:

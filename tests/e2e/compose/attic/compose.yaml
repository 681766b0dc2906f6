name: attic
x-orch:
  backup: {schedule: "@yearly", to: offsite}
services:
  app:
    image: busybox:1.35
    command: sleep 1d
    init: true
    volumes: ["boxes:/boxes"]
volumes:
  boxes: {external: true}

name: orders
x-orch:
  backup: {schedule: "@yearly", to: offsite}
services:
  db:
    image: redis:7
    command: [redis-server, --requirepass, a b, --dir, /data]
    volumes: ["/data"]
    deploy:
      placement: {constraints: ["node.hostname==n1"]}
  ticks:
    image: busybox:1.35
    command: nc -ll -p 7000 -e sh -c 'echo >>/rows/all; echo ok'
    init: true
    volumes: ["rows:/rows"]
    deploy:
      placement: {constraints: ["node.hostname==n1"]}
  app:
    image: busybox:1.35
    command: sleep 1d
    init: true
    environment:
      WRITE: |
        until [ -e /tmp/stop ]; do
          n=$$((n + 1))
          touch /uploads/$$n
          nc ticks 7000 -e sh -c 'read answer' || exit
          printf 'AUTH "a b"\r\nSET %s x\r\nQUIT\r\n' $$n | nc db 6379 >/dev/null
          sleep 0.02
        done
    volumes: ["uploads:/uploads"]
    deploy:
      placement: {constraints: ["node.hostname==n2"]}
volumes: {rows: , uploads: }

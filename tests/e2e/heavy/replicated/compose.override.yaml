# Adds a client on the spare node to the packaged PostgreSQL stack.
services:
  db: &member
    deploy:
      placement: {constraints: [node.labels.spare!=true]}
  etcd: *member
  writer:
    image: debian:13-slim
    command: python3 -u /writer.py
    stop_signal: SIGKILL
    configs: [writer.py]
    secrets: [postgres-password]
    depends_on:
      db: {condition: service_healthy}
    deploy:
      placement: {constraints: [node.hostname==n1]}
configs:
  writer.py:
    file: ./writer.py

x-base: &base
  image: busybox:1.35
  stop_signal: SIGKILL
  command: sh -c 'mkdir -p /web && echo $$NAME >/web/name && exec httpd -f -h /web'

services:
  db: {<<: *base, environment: {NAME: db}}
  testdb: {<<: *base, environment: {NAME: testdb}}
  app:
    <<: *base
    links: ["testdb:other"]
    secrets: [key, foreign]
    configs: [note]
    security_opt: ["seccomp:./profile.json"]
  tests:
    <<: *base
    profiles: [tests]
    links: ["testdb:db", "db:other"]
  plain:
    build: .
    stop_signal: SIGKILL
    command: sleep 1d
    secrets: [own]

secrets:
  key: {file: ./key}
  foreign: {file: ./foreign}
  own: {file: ./own}
configs:
  note: {file: ./key}

x-base: &base
  image: busybox:1.35
  command: sleep 1d
  stop_signal: SIGKILL

x-orch:
  data: [./spool]

services:
  app:
    <<: *base
    volumes: ["./app:/app", "./data:/data", "./site:/site:ro"]
  worker:
    <<: *base
    profiles: [worker]
    volumes:
      - ./app/logs:/logs
      - ./app/static:/static:ro
      - ./data/v1.2:/version
      - ./site/uploads:/uploads
  late:
    <<: *base
    profiles: [late]
    volumes: ["./app/cache:/cache", "./app/tmp:/scratch"]
  db:
    <<: *base
    volumes: ["./store/db:/db", "./spool/q:/q"]
  backup:
    <<: *base
    profiles: [worker]
    volumes: ["./store:/store", "./spool:/spool"]
  broken:
    <<: *base
    profiles: [broken]
    user: unknown

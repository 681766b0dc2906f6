x-base: &base
  image: busybox:1.35
  command: sleep 1d
  stop_signal: SIGKILL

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
    volumes: ["./app/cache:/cache"]
  broken:
    <<: *base
    profiles: [broken]
    user: unknown

x-base: &base
  image: busybox:1.35
  stop_signal: SIGKILL

services:
  # Listens on its own name, checks itself by that, and is healthy only after `setup` has run.
  cache:
    image: redis:7
    command: redis-server --bind cache --protected-mode no
    healthcheck: {test: "redis-cli -h cache get ready | grep yes", interval: 500ms, retries: 2}
  setup:
    image: redis:7
    command: sh -c 'sleep 3; until redis-cli -h cache set ready yes | grep OK; do sleep 0.2; done'
    depends_on: [cache]
  sick:
    <<: *base
    command: sleep 1d
    healthcheck: {test: "false", interval: 500ms, retries: 1}
    profiles: [broken]
  patient:
    <<: *base
    command: sleep 1d
    depends_on:
      sick: {condition: service_healthy}
    profiles: [broken]
  test:
    <<: *base
    command: sh -c 'exit ${CODE:-0}'
    profiles: [ci]

x-idle: &idle
  image: busybox:1.35
  init: true
  command: sh -c 'echo start >>/starts; echo "run $$(wc -l </starts)"; exec sleep 1d'

services:
  app:
    <<: *idle
    restart: always
    secrets: [password]
    networks: [default, back]
  sidecar:
    <<: *idle
    network_mode: service:owner
  owner:
    <<: *idle
  script:
    image: busybox:1.35
    command: sh -c 'echo start >>/starts; echo "script $$(wc -l </starts)"'
    profiles: [script]
  agent:
    <<: *idle
    deploy: {mode: global}
    profiles: [global]
  db:
    image: busybox:1.35
    command: sh -c 'trap "sleep 3; echo flushed >>/data/log; exit" TERM; touch /data/log; sleep 1d & wait'
    stop_grace_period: 1s
    volumes: [data:/data]

networks: {back: {}}
secrets: {password: {file: ./password}}
volumes: {data: {}}

x-orch:
  backup: {schedule: "@yearly", to: offsite}
services:
  db:
    image: busybox:1.35
    command: sleep 1d
    init: true
    volumes: ["db:/db"]
    deploy:
      placement: {constraints: ["node.hostname==n1"]}
  migrate:
    image: busybox:1.35
    command: sh -c 'echo ${VERSION:-v1} >>/db/schema'
    volumes: ["db:/db"]
  app:
    image: busybox:1.35
    # It notes each start in its data, and takes five seconds to stop.
    command: sh -c 'echo ${VERSION:-v1} >>/files/starts; sleep 1d'
    stop_grace_period: 5s
    stop_signal: SIGWINCH
    volumes: ["files:/files", "/anonymous", "./uploads:/uploads"]
    depends_on:
      db: {condition: service_started}
      migrate: {condition: service_completed_successfully}
    deploy:
      placement: {constraints: ["node.hostname==n2"]}
  cache:
    image: busybox:1.35
    command: sleep 1d
    init: true
    volumes: ["cache:/cache"]
    x-orch: {backup: false}
volumes: {db: , files: , cache: }

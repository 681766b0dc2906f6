x-base: &base
  image: busybox:1.35
  stop_signal: SIGKILL
  command: sh -c 'mkdir -p /web && echo $$NAME >/web/index.html && exec httpd -f -h /web'

services:
  app:
    build: .
    stop_signal: SIGKILL
    command: sleep 1d
    environment: [REMOVED]
    hostname: app
    domainname: example.org
    cpu_shares: 512
    mem_limit: 64m
    memswap_limit: 96m
    configs: [script, large, {source: directory, target: /etc/directory}]
    deploy:
      restart_policy: {condition: always}
      resources: {reservations: {cpus: "999"}}
  first:
    <<: *base
    environment: {NAME: first}
    ports: ["8140-8149:80"]
  second:
    <<: *base
    environment: {NAME: second}
    ports: ["8140-8149:80"]
  twice:
    <<: *base
    environment: {NAME: twice}
    ports: ["127.0.0.1:8150:80", "${NODE_IP}:8150:80", "127.0.0.1:8151:80", "8152:80"]

configs:
  script: {file: ./script}
  large: {file: ./large}
  directory: {file: ./directory}

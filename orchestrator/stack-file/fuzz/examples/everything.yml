name: shop
version: "3.8"
x-log: &log {driver: json-file, options: {max-size: 1m}}
services:
  web:
    image: redis:${TAG:-7}
    build: .
    cap_add: [NET_ADMIN]
    command: redis-server --save ''
    configs: [{source: conf, target: /etc/c, mode: 0440}]
    container_name: web
    depends_on: {db: {condition: service_healthy, required: false}}
    deploy:
      mode: replicated
      replicas: 3
      endpoint_mode: dnsrr
      labels: [tier=front]
      placement: {constraints: [node.role==worker], preferences: [{spread: node.labels.zone}]}
      resources: {limits: {cpus: '0.5', memory: 50M, pids: 9}}
      restart_policy: {condition: on-failure, delay: 5s, max_attempts: 3, window: 120s}
      update_config: {parallelism: 2, order: start-first, failure_action: rollback}
    dns: 1.1.1.1
    entrypoint: [sh, -c]
    env_file: [web.env, {path: other.env, required: false}]
    environment: [A=$TAG, B, "C=$$x"]
    extra_hosts: {db: 10.0.0.1}
    healthcheck: {test: redis-cli ping, interval: 5s, retries: 2}
    init: true
    labels: {a: 1, b: null}
    logging: *log
    networks: {front: {aliases: [www]}}
    ports: ['8080:80', 9000-9001:90-91/udp, {target: 53, published: 53, mode: host}]
    secrets: [key]
    stop_grace_period: 1m30s
    sysctls: {net.core.somaxconn: 1024}
    tmpfs: /run:size=1m
    ulimits: {nofile: {soft: 10, hard: 20}, nproc: 5}
    volumes: ['./data:/data:ro', 'cache:/cache', '~/x:/y', /anonymous, {type: tmpfs, target: /t}]
  db:
    image: redis
networks: {front: {ipam: {config: [{subnet: 10.1.0.0/24}]}}}
volumes: {cache: {driver_opts: {type: nfs}}}
secrets: {key: {file: ./key}}
configs: {conf: {content: "a: 1\n"}}

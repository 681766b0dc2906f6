x-server: &server
  image: busybox:1.35
  command: sh -c 'echo $$NAME >/www/name && exec httpd -f -h /www -p $${PORT:-80}'
  stop_signal: SIGKILL
services:
  front:
    <<: *server
    environment: {NAME: front}
    networks: [outer, inner]
    links: ["back.test:backend"]
    ports: ["127.0.0.1:8107:80"]
  back.test:
    <<: *server
    environment: {NAME: back}
    container_name: the-back
    expose: ["80"]
    networks: [inner]
  stranger:
    <<: *server
    networks: [outer]
  offline:
    <<: *server
    network_mode: none
  host:
    <<: *server
    environment: {PORT: 8108}
    network_mode: host
networks:
  outer: {driver: bridge, driver_opts: {com.docker.network.bridge.name: outer0}}
  inner: {internal: true}

x-server: &server
  image: busybox:1.35
  command: sh -c 'echo $$NAME >/www/name && exec httpd -f -h /www -p $${PORT:-80}'
  stop_signal: SIGKILL
services:
  front:
    <<: *server
    environment: {NAME: front}
    networks: [outer, inner]
    links: ["back:backend"]
    ports: ["127.0.0.1:8107:80"]
  back:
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
  outer: {driver: bridge}
  inner: {internal: true}

x-server: &server
  image: busybox:1.35
  command: httpd -f -h /etc
  init: true
services:
  cache:
    image: redis:7
    command: redis-server --protected-mode no
    ports: ["6379:6379"]
  web:
    <<: *server
    ports: ["${WEB_PORT:-8080}:80"]
  both:
    <<: *server
    ports: ["[::]:8081:80"]
  hidden:
    <<: *server
    networks: [inner]
    ports: ["8082:80"]
networks:
  inner: {internal: true}

services:
  web:
    build: ./web
    scale: 2
    ports: ["8110:80", "127.0.0.1:8111:81"]
    volumes: ["./conf:/www/conf"]
    stop_signal: SIGKILL
  writer:
    image: busybox:1.35
    command: sleep 1000
    stop_signal: SIGKILL
    volumes: ["./pages:/pages", "shared:/shared", "/cache"]
  reader:
    image: busybox:1.35
    command: sleep 1000
    stop_signal: SIGKILL
    volumes: ["shared:/shared:ro"]
volumes:
  shared:

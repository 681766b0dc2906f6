services:
  app:
    build: .
    ports: ["8104:80"]
    scale: 1
    volumes: ["./src:/app", "/app/modules"]
    stop_signal: SIGKILL

services:
  web:
    build: ./web
    ports: ["8110:80"]
    volumes: ["./pages:/www/pages:ro"]
    stop_signal: SIGKILL
    deploy: {replicas: 2}

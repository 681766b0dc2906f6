services:
  web:
    image: ${IMAGE}
    command: ${COMMAND}
    volumes: ["./code:/code:ro"]
    environment: [FAULT]
    stop_signal: SIGKILL
    restart: always
    deploy:
      labels:
        orch.update.progress-deadline: ${DEADLINE:-15s}

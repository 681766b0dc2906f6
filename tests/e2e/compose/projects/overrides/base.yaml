services:
  base:
    image: busybox:1.35
    entrypoint: []
    command: sleep 1000
    stop_signal: SIGKILL
    environment: {MODE: base}

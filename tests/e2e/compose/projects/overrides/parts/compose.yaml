services:
  part:
    image: busybox:1.35
    command: sleep 1000
    stop_signal: SIGKILL
    volumes: ["./conf:/conf:ro"]

services:
  db:
    image: busybox:1.35
    command: sleep 1d
    stop_signal: SIGKILL
    scale: 2
    volumes: ["./many:/many", "./stated:/stated", "./small:/small"]

x-orch:
  data: [./stated]

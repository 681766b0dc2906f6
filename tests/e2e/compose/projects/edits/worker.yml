services:
  worker:
    image: busybox:1.35
    command: sleep 1d
    stop_signal: SIGKILL
    volumes: [./config:/work, ./config/a:/part]
  test:
    image: busybox:1.35
    profiles: [test]
    depends_on: [app]
    volumes: [./config:/work]

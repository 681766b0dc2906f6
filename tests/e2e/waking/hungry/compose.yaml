services:
  web:
    image: busybox:1.35
    # dd blocks with a full buffer.
    command: sh -c 'dd if=/dev/zero bs=400M count=1 | sleep 1d & exec httpd -f -h /etc'
    stop_signal: SIGKILL
    ports: ["8080:80"]

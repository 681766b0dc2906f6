services:
  web:
    image: busybox:1.35
    # dd blocks with a full buffer.
    command: sh -c 'for size in ${SIZES:-400}; do dd if=/dev/zero bs=$${size}M count=1 | sleep 1d & done;
      exec httpd -f -h /etc'
    stop_signal: SIGKILL
    ports: ["8080:80"]

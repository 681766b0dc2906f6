# Like Redis without an append-only file, it writes only when it is stopped.
services:
  cache:
    image: busybox:1.35
    command: sh -c 'trap "echo saved >>/data/dump; exit" TERM; sleep 1d & wait'
    volumes: ["./state:/data"]

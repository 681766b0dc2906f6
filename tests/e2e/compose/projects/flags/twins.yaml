services:
  one: &twin {image: "busybox:1.35", stop_signal: SIGKILL, command: sleep 1d, container_name: twin}
  two: *twin

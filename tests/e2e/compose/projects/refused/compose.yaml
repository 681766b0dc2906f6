services:
  outer:
    image: busybox:1.35
    command: sleep 1d
    stop_signal: SIGKILL
    volumes: ["./store:/store"]
  db:
    image: busybox:1.35
    command: sleep 1d
    stop_signal: SIGKILL
    volumes: ["${DATA:-./store/db}:/db"]
  broken:
    image: busybox:1.35
    profiles: [broken]
    logging: {driver: json-file, options: {bogus: "1"}}

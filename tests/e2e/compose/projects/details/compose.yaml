x-base: &base
  image: busybox:1.35
  stop_signal: SIGKILL

services:
  w:
    build: .
    command: sh -c 'mkdir -p /web && hostname >/web/name && exec httpd -f -h /web'
    scale: 2
    volumes: ["/scratch"]
  issuer:
    <<: *base
    command: sh -c 'echo issued >/certs/a.pem'
    volumes: ["./certs:/certs"]
  reader:
    <<: *base
    command: sleep 1d
    volumes: ["./certs/a.pem:/a.pem:ro", "./script:/script:ro"]
    secrets: [empty]
    depends_on:
      issuer: {condition: service_completed_successfully}
  job:
    <<: *base
    profiles: [slow]
    command: sleep 1d
    restart: on-failure
  after:
    <<: *base
    profiles: [slow]
    depends_on:
      job: {condition: service_completed_successfully}

secrets:
  empty: {file: ./empty}
  unused: {environment: NOT_SET}

x-busybox: &busybox
  image: busybox:1.35
  stop_signal: SIGKILL
  deploy: {placement: {constraints: [node.hostname==n2]}}
services:
  migrate:
    <<: *busybox
    command: "true"
  payment-gateway:
    <<: *busybox
    restart: always
    ports: ["8080:80"]
    depends_on:
      migrate: {condition: service_completed_successfully}
    command:
      - sh
      - -c
      - seq 40; printf '\033[31mERROR\033[0m disk full\n'; ${FAULT:-true}; exec httpd -f

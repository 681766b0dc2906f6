services:
  web:
    image: busybox:1.35
    command: sh -c 'echo started; echo hello >/tmp/index.html; exec httpd -f -h /tmp'
    init: true
    ports: ["8080:80"]
    depends_on: [echo]
  echo:
    image: busybox:1.35
    command: nc -ll -p 7 -e cat
    init: true
    healthcheck: {test: "netstat -ltn | grep ':7 '", interval: 1s}
    volumes: ["data:/data"]
volumes:
  data:
    name: ${VOLUME:-${COMPOSE_PROJECT_NAME}_data}

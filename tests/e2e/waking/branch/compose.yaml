x-busybox: &busybox
  image: busybox:1.35
  stop_signal: SIGKILL
services:
  # Calls its dependent at its start, and has the default interval of 30 s.
  app:
    <<: *busybox
    command: sh -c 'nc web 80 </dev/null; touch /ready; exec sleep 1d'
    healthcheck:
      test: test -e /ready
  web:
    <<: *busybox
    command: sh -c 'echo ${VERSION:-good} >/tmp/version; exec httpd -f -h /tmp'
    ports: ["8080:80"]
    healthcheck:
      test: grep good /tmp/version
      interval: 1s
    deploy:
      update_config: { order: start-first }
    depends_on: [app]
  # Listens only after the stack counts as awake.
  slow:
    <<: *busybox
    command: sh -c 'sleep 30; exec httpd -f -h /etc'
    ports: ["8081:80"]
  # Exits on request, and has no restart policy.
  fragile:
    <<: *busybox
    command: sh -c 'httpd -h /etc; until test -e /crash; do sleep 1; done; rm /crash; exit 3'
    ports: ["8082:80"]

services:
  app:
    image: busybox:1.35
    command: sleep 1000
    stop_signal: SIGKILL
    scale: 2
    volumes: ["uploads:/srv/uploads"]
  files:
    image: nginx:1
    ports: ["8103:80"]
    volumes: ["uploads:/www:ro", "./nginx:/etc/nginx/conf.d:ro"]
  backup:
    image: busybox:1.35
    command: sleep 1000
    stop_signal: SIGKILL
    volumes_from: [app]
volumes:
  uploads:

x-base: &base
  image: busybox:1.35
  stop_signal: SIGKILL

services:
  db:
    <<: *base
    command: sh -c 'echo start >>/scratch/starts; exec sleep 1d'
    environment: {VERSION: "${VERSION:-1}"}
    volumes: ["/scratch", "store:/store:z"]
  web:
    <<: *base
    command: sh -c 'cat /conf/setting >>/uploads/seen; exec httpd -f -h /uploads'
    env_file: conf/web.env
    ports: ["8105:80"]
    volumes: ["./uploads:/uploads", "./conf:/conf:ro"]
    depends_on:
      db: {condition: service_started, restart: true}

volumes:
  store:

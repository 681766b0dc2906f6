x-orch:
  data: [./uploads]
services:
  web:
    build: {context: web, args: {COMMIT: "${COMMIT:-1}"}}
    image: ${COMPOSE_PROJECT_NAME}-web:${TAG:-latest}
    command: sh -c 'date | tee /data/row /uploads/photo; test $$COMMIT != broken && exec sleep 1d'
    stop_signal: SIGKILL
    restart: unless-stopped
    volumes: ["data:/data", "./uploads:/uploads", "./static:/static:ro", /cache]
    secrets: [key]
    configs: [settings]
volumes:
  data:
secrets:
  key: {file: static/page}
configs:
  settings: {content: "commit ${COMMIT:-1}"}

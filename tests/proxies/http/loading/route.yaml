services:
  web:
    deploy:
      labels:
        orch.http.3000.hosts: ${COMPOSE_PROJECT_NAME}.lab.test

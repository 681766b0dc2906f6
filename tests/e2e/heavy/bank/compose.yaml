services:
  db:
    image: postgres
    ports: ["5432:5432"]
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 250ms, retries: 400}
    deploy:
      placement: {constraints: [node.role==worker]}
volumes: {data: }

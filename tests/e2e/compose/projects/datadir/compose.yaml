services:
  redis:
    image: redis:7
    command: redis-server --appendonly yes --dir /data --maxmemory ${MEMORY:-10mb}
    volumes: ["./data:/data", "./notes.txt:/notes.txt"]
    healthcheck: {test: redis-cli ping, interval: 1s}

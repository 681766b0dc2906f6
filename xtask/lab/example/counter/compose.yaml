services:
  web:
    build: ./web
    scale: 3
    ports: ["8000:80"]
    volumes: ["./greeting:/greeting:ro"]
    depends_on: [redis]
  redis:
    image: redis:7
    command: redis-server --protected-mode no --appendonly yes --dir /data
    volumes: ["./data:/data"]

services:
  web:
    ports: ["${PORT}:3000"]

services:
  web:
    image: redis:7
    networks: [default, shared]
  api:
    image: redis:7
    networks: [default, shared]
  # Has only the shared network in common with web.
  queue:
    image: redis:7
    networks: [shared]
networks:
  shared: { external: true }

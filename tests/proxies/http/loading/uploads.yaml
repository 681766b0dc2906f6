services:
  web:
    volumes: [uploads:/uploads]
    labels:
      orch.update.two-writers: ${TWO_WRITERS}
volumes:
  uploads:

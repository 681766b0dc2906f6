services:
  app:
    environment: {MODE: override}
    user: "1000"
    working_dir: /tmp

services:
  app:
    image: 127.0.0.1:5000/app:latest
    command: sh -c 'echo started $$VERSION; exec sleep 1d'
    stop_signal: SIGKILL

services:
  once:
    image: busybox:1.35
    command: sh -c 'echo run >>/state/runs && echo done'
    volumes: ["state:/state"]
  tool:
    image: busybox:1.35
    profiles: [tools]
    volumes: ["state:/state"]
    tmpfs: /scratch
    read_only: true
    ulimits: {nofile: 1234}
volumes:
  state:

x-base: &base
  image: busybox:1.35
  stop_signal: SIGKILL
  command: sleep 1d

services:
  a:
    <<: *base
    environment: {VERSION: "${VERSION:-1}"}
    volumes: ["./conf:/conf:ro", "data:/data"]
  tool: {<<: *base, profiles: [tool]}
  loud: {<<: *base, profiles: [logs], command: echo loud}
  quiet: {<<: *base, profiles: [logs], command: echo hidden, attach: false}

volumes:
  data:

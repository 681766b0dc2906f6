x-busybox: &busybox
  image: busybox:1.35
  stop_signal: SIGKILL
  restart: always
services:
  # Responds with $STATUS to each request that has a query. A probe has none.
  web:
    <<: *busybox
    environment:
      PASSWORD: swordfish
    command:
      - sh
      - -c
      - |
        mkdir -p /www/cgi-bin; cd /www
        cat >cgi-bin/index.cgi <<'END'
        #!/bin/sh
        [ -n "$$QUERY_STRING" ] && status=${STATUS:-200} || status=200
        printf 'HTTP/1.0 %s Test\r\n\r\n' $$status
        END
        chmod +x cgi-bin/index.cgi; exec httpd -f
    deploy:
      labels: {orch.http.80.hosts: shop.test, orch.http.80.middlewares: packed}
  db:
    <<: *busybox
    command: ${DATABASE:-sleep} 1d
    volumes: [data:/data]
    deploy:
      labels: {orch.volumes.backup.to: offsite, orch.volumes.consistency: none}
volumes:
  data:

# Traefik with HTTPS, for services that have traefik.* labels and are on the network "proxy".
services:
  traefik:
    image: traefik:3
    command:
      - --providers.swarm.exposedByDefault=false
      - --providers.swarm.network=proxy
      - --providers.file.filename=/etc/traefik/tls.yml
      - --entryPoints.web.address=:80
      - --entryPoints.web.http.redirections.entryPoint.to=websecure
      - --entryPoints.websecure.address=:443
      - --entryPoints.websecure.http.tls=true
    ports: ["80:80", "443:443"]
    networks: [proxy]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
    labels:
      # The socket only lists services, tasks, networks and nodes, without their passwords.
      orch.api-role: viewer
    secrets: [certificate, key]
    configs:
      - source: tls
        target: /etc/traefik/tls.yml
    deploy:
      placement:
        # Only a manager's socket lists services.
        constraints: [node.role == manager]

networks:
  proxy:
    name: proxy
    attachable: true

secrets:
  certificate:
    file: ${TLS_CERTIFICATE:?the absolute path of the certificate chain}
  key:
    file: ${TLS_KEY:?the absolute path of the private key}

configs:
  tls:
    file: ./traefik-tls.yml

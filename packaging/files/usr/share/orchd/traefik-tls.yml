# The dynamic configuration of the stack in traefik.yml.
tls:
  certificates:
    - certFile: /run/secrets/certificate
      keyFile: /run/secrets/key

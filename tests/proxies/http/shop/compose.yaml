services:
  web:
    image: app:1
    environment: {APP: "${SITE}-web"}
    labels: {orch.http.3000.hosts: "${SITE}.lab.test"}
  db:
    image: app:1
    environment: {APP: "${SITE}-db"}

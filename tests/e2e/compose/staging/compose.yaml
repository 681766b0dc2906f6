x-orch:
  backup: {schedule: "@yearly", to: offsite}
services:
  app:
    image: busybox:1.35
    command: httpd -f -h /code
    init: true
    ports: ["30080:80"]
    labels: {orch.http.80.hosts: staging.example.com}
    volumes: ["named:/named", "/anonymous", "./uploads:/uploads", "./code:/code"]
    deploy:
      placement: {constraints: ["node.hostname==${NODE:-n1}"]}
  cache:
    image: busybox:1.35
    command: sleep 1d
    init: true
    volumes: ["cache:/cache"]
    x-orch: {data-from: false, backup: false}
  check:
    image: busybox:1.35
    profiles: [drill]
    command: grep -q named /named/row
    volumes: ["named:/named:ro"]
volumes: {named: , cache: }

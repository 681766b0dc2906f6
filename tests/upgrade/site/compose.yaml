services:
  web:
    image: busybox:1.35
    command: httpd -f
    working_dir: /www
    init: true
    ports: ["8080:80"]
    volumes: ["named:/www/named", "./uploads:/www/uploads", /www/anonymous]
volumes:
  named:

FROM busybox:1.35
COPY build /www/
CMD ["sh", "-c", "httpd -h /www -p 81 && exec httpd -f -h /www"]

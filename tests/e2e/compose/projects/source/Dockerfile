FROM busybox:1.35
COPY library /app/modules/
CMD ["httpd", "-f", "-h", "/app"]

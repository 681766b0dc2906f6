FROM busybox:1.35
RUN mkdir -p /www && echo from the build >/www/built
CMD ["httpd", "-f", "-h", "/www"]

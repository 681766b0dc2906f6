FROM redis:7
COPY count /www/cgi-bin/count
STOPSIGNAL SIGKILL
CMD ["httpd", "-f", "-h", "/www"]

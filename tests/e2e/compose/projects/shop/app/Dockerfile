FROM postgres
COPY products /www/cgi-bin/
CMD ["httpd", "-f", "-h", "/www"]

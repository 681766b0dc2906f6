FROM busybox:1.35
RUN echo app:x:65534:65534::/:/bin/sh >>/etc/passwd
USER app

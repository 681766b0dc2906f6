chown 1234:5678 src/old.txt && chmod 640 src/old.txt && ln -s old.txt src/link
compose up -d
await "version 1" get 127.0.0.1:8104/cgi-bin/index
inside app stat -c '%u %g %a %N' /app/old.txt /app/link
sed -i 's/version 1/version 2/' src/cgi-bin/index && rm src/old.txt
compose up -d
await "version 2" get 127.0.0.1:8104/cgi-bin/index
inside app ls /app
compose down -v

compose up -d
inside app sh -c 'env | grep -v "^HOSTNAME=\|^HOME=" | sort; id -u; cat /run/secrets/* /etc/motd'
inside part cat /conf/part.txt
inside debug true 2>/dev/null || echo "debug is off"
compose up -d debug
inside debug sh -c 'echo $MODE'
compose --profile debug down

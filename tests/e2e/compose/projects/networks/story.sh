compose up -d
await front get 127.0.0.1:8107/name
curl -s -m 5 "$NODE_IP:8107/name" || echo "not on the node's address"
for name in back.test backend the-back; do await back inside front wget -qO- $name/name; done
inside back.test cat /www/name
inside stranger timeout 3 wget -qO- the-back/name 2>/dev/null || echo "not on another network"
inside offline ip -o link | awk '/UP/ { print $2 }'
inside host ip -o address | grep -c 'eth0 *inet 192'
compose down

chmod 600 key own
chown 70:71 foreign; chmod 400 foreign
# Under Compose, the checkout's owner must be the container's user to begin with.
case $COMPOSE in docker*) chown 65534:65534 own ;; esac
compose up -d

echo "A link belongs to its service"
ask='for name in db other; do
    until wget -qO /dev/null $name/name; do sleep 0.1; done
    for _ in $(seq 20); do wget -qO- $name/name; done | uniq -c
done'
before=$($COMPOSE ps -q testdb)
$COMPOSE run --rm -T tests timeout 60 sh -c "$ask" </dev/null
inside app timeout 60 sh -c "$ask"
[ "$($COMPOSE ps -q testdb)" = "$before" ] && echo "run has replaced nothing"
inside db nslookup -type=a -timeout=1 other. | grep -c ^Name || true

echo "Files keep their modes"
inside app stat -c '%n %a %u %g' /run/secrets/key /run/secrets/foreign /note
inside -u 65534 app cat /run/secrets/key || echo "others cannot read the key"
inside plain sh -c 'stat -c "%a %u %g" /run/secrets/own; cat /run/secrets/own'
inside app uname | grep -c Linux || true
compose --profile tests down

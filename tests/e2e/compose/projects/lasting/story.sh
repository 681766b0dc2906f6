# Prints how often the container of a service has started, once that is the given number.
starts() { echo "$1 has started $(await $2 inside $1 grep -c . /starts 2>/dev/null) times"; }
flushes() { echo "$1: $(inside db grep -c . /data/log || true)"; }

export COMPOSE_PROFILES=global
compose up -d
starts app 1
compose restart app
starts app 2
compose stop
$COMPOSE ps -q | wc -l
compose start
starts app 3
starts sidecar 2
starts agent 2
inside app killall sleep || true
starts app 4
inside app cat /run/secrets/password
inside app sh -c 'ping -c 1 -W 5 owner >/dev/null && ping -c 1 -W 5 $(hostname) >/dev/null && echo connected'
inside app sh -c 'own=$(ping -c 1 app | head -n 1 | tr -dc 0-9.: | cut -d: -f1); ip address | grep -c " $own/"'
await "run 4" plain_logs app | sort | uniq -d
compose up -d --force-recreate app
starts app 1

for _ in 1 2; do $COMPOSE up script </dev/null | grep -o 'script [0-9]'; done

flushes "with its own grace period"
compose stop -t 30 db; compose start db; flushes stop
compose restart -t 30 db; flushes restart
compose up -d -t 30 --force-recreate db; flushes up
compose kill db; compose start db; flushes kill
compose --profile script --profile global down -t 30; compose up -d db; flushes down
compose down -v

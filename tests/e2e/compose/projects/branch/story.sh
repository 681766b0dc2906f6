# Only for orchd. $PART names the function to run.
set -x
export COMPOSE_PROJECT_NAME=shop-a
trap 'kill $forwards || true; tail ./*.log >&2 || true' EXIT

has() { cat said >&2 && grep -q -- "$1" said; }
says() { text=$1 && shift && { "$@" >said 2>&1 || { cat said >&2 && false; }; } && has "$text"; }
refuses() { text=$1 && shift && ! "$@" >said 2>&1 && has "$text"; }
listen() {
    log=$1.log && shift
    orchctl "$@" >"$log" 2>&1 &
    forwards="$forwards $!"
    await Forwarding cat "$log"
}

forwarding() {
    compose up --wait --ports none
    listen web compose forward
    says hello curl -fsS -m 20 127.0.0.1:8080
    refuses 'cannot listen' orchctl forward shop-a_web 8080:80
    refuses 'no such task' orchctl forward shop-a_web.2 8081:80
    listen replica forward shop-a_web.1 8081:80 8082:81
    says hello curl -fsS -m 20 127.0.0.1:8081
    refuses curl curl -fsS -m 20 127.0.0.1:8082
    says 'port 81 of shop-a_web: Connection refused' cat replica.log

    orchctl api enable
    orchctl token create dev --role deployer --stack 'shop-*' --context-file dev.context >/dev/null
    orchctl context import dev dev.context
    listen echo -c dev forward shop-a_echo 7007:7
    python3 client.py load
    compose up --wait --force-recreate echo
    python3 client.py closed_by orchctl token rm dev
    says 'token:dev.*service.forward.*shop-a_echo:7' orchctl audit
}

sleeping() {
    compose up --wait --sleep-after 1h --ports auto
    env VOLUME=common $COMPOSE -p shop-b up -d --sleep-after 1d --ports auto
    refuses 'would write to common, which project shop-b has too' env VOLUME=common $COMPOSE -p shop-c up -d --ports auto
    port=$($COMPOSE port web 80)
    inside echo sh -c 'echo kept >/data/note'
    orchctl stack sleep shop-a
    says 'shop-a_web.*0/1 (asleep)' orchctl service ls
    says 'shop-a_web.1.*asleep for' $COMPOSE ps
    says 'shop-a *asleep(2)' $COMPOSE ls
    says started $COMPOSE logs web
    says 'no problems' orchctl why
    says 'No stopped services' $COMPOSE rm -fv
    says kept inside echo cat /data/note

    orchctl stack wake shop-a
    orchctl stack sleep shop-a shop-b
    says 'shop-a_web is up to date' $COMPOSE up --wait
    says 'shop-a_web.1.*Up' $COMPOSE ps
    says "$port" $COMPOSE port web 80

    orchctl stack sleep shop-a
    listen echo forward shop-a_echo 7007:7
    python3 client.py during orchctl stack wake shop-a
    refuses 'stays awake: it is in use' python3 client.py during orchctl stack sleep shop-a
    says 'last client: [0-9]' orchctl why shop-a_echo
    orchctl stack sleep shop-a
    pruning
}

pruning() {
    prune='orchctl stack prune --asleep 1s --volumes'
    says 'No stacks' orchctl stack prune --asleep 1h
    await 'volume shop-a_data' sh -c "! echo n | $prune"
    { await 'y/N' cat prune.log >&2 && orchctl stack wake shop-a >&2 && echo y; } | $prune >prune.log
    says 'Keeping shop-a' cat prune.log
    says 'Removing network shop-b_default' cat prune.log
    says common orchctl volume ls
    says kept inside echo cat /data/note
    orchctl stack sleep shop-a
    await 'Removed volume shop-a_data' $prune --force
    [ -z "$(orchctl service ls -q)" ]
}

$PART

# Each case runs in an empty directory with its name.
IDLE='image: "busybox:1.35", command: sleep 1d, stop_signal: SIGKILL'

services() { echo "services: {$*}" >compose.yaml; }
compose() { echo "> $*"; orchctl compose "$@" >out 2>&1 && cat out || { cat out; return 1; }; }
refused() { if compose "$@"; then echo "not refused"; exit 1; fi; }
said() { grep -qF -- "$1" out || { echo "missing: $1"; exit 1; }; }
not_said() { if grep -F -- "$1" out; then echo "unexpected: $1"; exit 1; fi; }
inside() { compose exec -T "$1" sh -ec "$2"; }

checkouts() {
    services "a: {$IDLE, volumes: [./up:/up, './conf:/conf:ro']}," \
        "b: {$IDLE, volumes: [./app.db:/app.db, ./data:/d]}"
    mkdir -p up conf data ci/checkouts
    cp compose.yaml ci/checkouts
    echo local | tee up/photo up/README conf/a data/a >app.db
    compose up -d; said "./data lives in the volume"
    inside b 'echo row | tee /d/a >/app.db'
    for _ in 1 2; do
        compose down
        compose up -d; not_said "have changed"
    done
    echo edited >data/a
    refused up -d; said "x-orch: {data: [./data/a]}"

    cd ci/checkouts
    compose up -d; said "keeps its deployed files"
    inside a 'cat /up/photo /conf/a'
    compose down
    # Other tasks change which node is the emptiest.
    orchctl service create -d --name filler --replicas 2 --stop-signal KILL busybox:1.35 sleep 1d
    for _ in 1 2; do
        compose up -d --force-recreate
        inside a 'cat /up/photo'
        inside b 'grep row /app.db'
    done
    mkdir up; touch up/one up/two up/three; echo local >up/README
    compose up -d
    inside a 'cat /up/photo /up/one'
    services "c: {$IDLE, volumes: [./new:/new]}"
    refused up -d --remove-orphans; said "./new in place of"
    services "b: {$IDLE, volumes: ['$PWD/data:/d']}"
    refused up -d; said "in place of ./data"
    echo "x-orch: {moved: {$PWD/data: $PWD/data}}" >>compose.yaml
    compose --dry-run up -d
    compose down
}

deployer() {
    orchctl api enable
    orchctl token create ci --role deployer --stack deployer --context-file ci.context >/dev/null
    docker context import ci ci.context
    unset DOCKER_HOST ORCH_HOST
    orchctl() { command orchctl --context ci "$@"; }
    mkdir data; echo row >data/a
    services "a: {$IDLE, volumes: [./data:/d]}"
    echo 'x-orch: {data: [./data]}' >>compose.yaml
    compose up -d; said Importing
    inside a 'grep row /d/a'
    compose down; not_said "Cannot record"
    services "a: {$IDLE, volumes: [./new:/d]}"
    refused up -d; said "{./new: ./data}"
}

apart() {
    on() { echo "deploy: {placement: {constraints: [node.hostname==$1]}}"; }
    a="$IDLE, volumes: [./aa:/d]" b="$IDLE, volumes: [bb:/d]"
    services "a: {$a, $(on n2)}, b: {$b, $(on n3)}"
    echo 'volumes: {bb: {}}' >>compose.yaml
    compose up -d
    inside b 'echo row >/d/b'
    inside a 'echo row >/d/a'
    services "a: {$a}, b: {$b}, bak: {$IDLE, volumes: ['./aa:/a:ro', 'bb:/b:ro']}"
    echo 'volumes: {bb: {}}' >>compose.yaml
    refused up -d; said "volume move apart_bb --to n2"; not_said Updating
    compose down
    orchctl volume move apart_bb --to n2
    compose up -d; said "bak is placed by volumes: ./aa, apart_bb"
    inside bak 'cat /a/a /b/b'
    compose down
}

anonymous() {
    engine() { docker -H "$ENGINE_HOST" "$@"; }
    services "a: {$IDLE, volumes: [/d], expose: [81], labels: [traefik.enable=true]}"
    engine compose up -d
    adopted=$(engine inspect -f '{{range .Mounts}}{{.Name}}{{end}}' anonymous-a-1)
    engine compose stop
    compose up -d
    engine compose rm -f
    engine inspect -f '{{.Config.ExposedPorts}}' $(engine ps -qf name=anonymous_a) >out; said 81/tcp
    for _ in 1 2; do
        inside a 'echo row >/d/a'
        compose down
        compose up -d; said "starts with empty anonymous volumes"
        inside a 'test ! -e /d/a'
    done
    compose down -v
    engine volume ls >out; not_said "$adopted"
}

habit() {
    here="deploy: {placement: {constraints: [node.hostname==n1]}}"
    services "a: {$IDLE, network_mode: none, volumes: [data:/d], $here}"
    echo 'volumes: {data: {}}' >>compose.yaml
    compose up -d
    if docker compose up -d >out 2>&1; then echo "not refused"; exit 1; fi
    said "already runs project habit on the volume habit_data"
    docker compose run --rm a true
    compose down -v
}

proxy() {
    services "p: {image: traefik, volumes: [/var/run/docker.sock:/var/run/docker.sock]}," \
        "a: {$IDLE, expose: [81], labels: [traefik.enable=true]}," \
        "b: {$IDLE, ports: ['82:82'], labels: [traefik.tcp.services.own.loadbalancer.x=y]}"
    docker tag busybox:1.35 traefik
    compose create
    orchctl service inspect proxy_a proxy_b >out
    said traefik.http.services.a-proxy.loadbalancer.server.port
    said traefik.tcp.services.own.loadbalancer.server.port; not_said services.b-proxy
    compose down
}

tool() {
    services "a: {$IDLE, volumes: [shared:/s]}," "t: {$IDLE, profiles: [t], volumes: [shared:/s, own:/o]}"
    echo 'volumes: {shared: {}, own: {}}' >>compose.yaml
    compose up -d
    compose run --rm t touch /o/row
    orchctl volume move tool_shared
    compose up -d
    refused run --rm t ls /o/row
    $(grep -o "orchctl volume move tool_[a-z]* --to n[0-9]" out)
    compose run --rm t ls /o/row
    compose --profile t down -v
}

# Writes the file, with the settings of its network and its volume.
write() {
    cat >compose.yaml <<END
services:
  a: {image: "busybox:1.35", command: sleep 1d, stop_signal: SIGKILL, volumes: [data:/data]}
networks: {default: {$1}}
volumes: {data: {$2}}
END
}
refused() { if $COMPOSE "$@" >log 2>&1 </dev/null; then return 1; fi; cat log; }
said() { grep -qF -- "$1" log; }
shows() { [ "$(orchctl network inspect --format "$2" "$1")" = "$3" ]; }
directory() { echo "driver_opts: {type: none, o: bind, device: $PWD/$1}"; }
ONLY='{{index .Labels "orch.only"}}'
set -x

mkdir old new
touch old/old new/new
write '' "$(directory old)"
compose up -d
write 'internal: true, ipam: {config: [{subnet: 10.77.0.0/24}]}' "$(directory new)"
for flag in -d --dry-run; do
    refused up $flag
    said 'volumes.data: volume redeclared_data on node n1 differs in driver_opts.device,'
    said 'x-orch: {moved: {data-2: data-2}}'
done
shows redeclared_default '{{.Internal}}' false
refused run --rm a true
said 'networks.default: network redeclared_default lacks "internal: true" and lacks "subnet'
compose restart
write 'labels: {tier: back}' "$(directory new)"
compose run --rm a ls /data/old

# The hints work.
volume="name: redeclared_data-2, $(directory new)"
write 'name: redeclared_default-2, internal: true' "$volume"
echo 'x-orch: {moved: {data-2: data-2}}' >>compose.yaml
compose up -d
inside a ls /data/new
shows redeclared_default-2 '{{.Internal}}' true

# A network in use is replaced, unless the command leaves one of its services out.
write 'name: redeclared_default-2, ipam: {config: [{subnet: 10.79.0.0/24}]}' "$volume"
orchctl service create -d --name guest --network redeclared_default-2 --replicas 0 busybox:1.35
refused up -d
said 'still has "internal: true", and cannot be replaced, because service guest uses it'
orchctl service rm guest
compose up -d
shows redeclared_default-2 '{{.Internal}}' false
inside a ip address | grep 'inet 10.79.0.'
inside a ls /data/new

# The first network is unused now. Its successor keeps what an operator has set.
orchctl network update --only none redeclared_default
write 'internal: true' "$volume"
compose up -d
shows redeclared_default "{{.Internal}} $ONLY" 'true none'
write 'internal: true, labels: {orch.only: redeclared_a}' "$volume"
compose up -d
shows redeclared_default "$ONLY" redeclared_a

compose down
write '' "$(directory new)"
refused up -d
said driver_opts.device

# A deployer uses an operator's network as it is, and another one only with a grant.
orchctl api enable
orchctl token create ci --role deployer --stack ci --context-file ci.context >/dev/null
docker context import ci ci.context
orchctl network create -d overlay --internal --subnet 10.78.0.0/24 \
    --label com.docker.stack.namespace=ci ci_default
orchctl network create -d overlay proxy
COMPOSE='env -u DOCKER_HOST -u ORCH_HOST orchctl --context ci compose -p ci'
write '' ''
compose up -d
shows ci_default '{{.Internal}}' true
write 'name: proxy' ''
refused up -d
said '--network proxy'
orchctl token update ci --network proxy
compose up -d
compose down -v
shows proxy '{{.Name}}' proxy

# Read by fill.sh: what this release stores and the third one did not.
. "$(dirname "$new_objects")/../da33f5c5/new_objects.sh"
shows() {
    wanted=$1
    shift
    until "$orchctl" "$@" | grep -q "$wanted"; do sleep 0.2; done
}

"$orchctl" api enable
"$orchctl" token create ci --role deployer --stack store --network back --port 8480 --expires 3650d >/dev/null
"$orchctl" token create dashboard --role viewer >/dev/null
"$orchctl" ban add 203.0.113.0/24 --for 87600h --reason scanner
"$orchctl" address create 192.168.205.50
"$orchctl" network update --only 'web, names, guarded' closed
# The state folder has the layers, so the image is tiny.
tar -c -C /etc hostname | docker import - pushed:1
"$orchctl" image push pushed:1
mkdir -p "$out/shop/pages"
echo hello >"$out/shop/pages/index.html"
echo 'services: {site: {image: "pushed:1", command: none, scale: 0, volumes: ["./pages:/pages:ro"]}}' \
    >"$out/shop/compose.yaml"
(cd "$out/shop" && DOCKER_CONFIG=/var/cache/orchd-lab/compose/usr/libexec/docker "$orchctl" compose up --detach)
create --name guarded --network closed --publish 8091:80 --label orch.endpoint.publish.80/tcp.rate=20/s \
    --label 'orch.policy.from=web 6379/tcp' --label 'orch.policy.to=10.20.0.0/16 443, dns:*.example.com 443' \
    --label orch.policy.mode=audit --label orch.endpoint.balance=least-connections --label orch.endpoint.prefer=node \
    --label orch.placement.group=shop --label orch.failover=always --label orch.host-loss-delay=1m30s \
    --container-label orch.api-role=viewer --mount src=preferred,dst=/data redis:7
"$orchctl" service create --quiet --name tried --init --update-canary 10% --update-monitor 1s busybox:1.35 sleep 1d
"$orchctl" service update --quiet --env-add VERSION=2 tried

# A volume with a backup, the copy that a restore has replaced, and the source of a move.
docker node update --availability active n2
printf 'RESTIC_REPOSITORY=%s\nRESTIC_PASSWORD=secret\n' "$out/repository" | docker secret create offsite -
with_volume() {
    name=$1
    shift
    "$orchctl" service create --quiet --name "$name" --update-monitor 1ms --label orch.volumes=move \
        --mount "src=$name,dst=/data,volume-label=kind=$name" "$@"
    shows 'n[12]' volume inspect --format '{{(index .Copies 0).Node}}' "$name"
}
on() { "$orchctl" volume inspect --format '{{(index .Copies 0).Node}}' "$2" | grep -q "$1"; }
move_to() { on "$1" "$2" || "$orchctl" volume move --to "$1" "$2"; }
volumes=$(docker info --format '{{.DockerRootDir}}')/volumes
mkdir "$out/markers"
keep_marker() { until grep -s "$1" "$volumes/$2/orchd-volume.json" >"$out/markers/$1.json"; do sleep 0.01; done; }
saved='--label orch.volumes.backup.to=offsite'
with_volume db --init $saved --label 'orch.volumes.backup=0 3 1 1 *' \
    --label orch.volumes.backup.keep=daily=7,weekly=4 --label orch.volumes.backup.max-pause=1m busybox:1.35 sleep 1d
move_to n1 db
"$orchctl" volume backup db
"$orchctl" volume restore --yes db
keep_marker Active db
"$orchctl" volume move --detach --to n2 db
keep_marker Released db
keep_marker Superseded db

# An operation of each kind that does not end.
stubborn='trap "" TERM; sleep 1000000 & wait; wait'
with_volume dumped --init $saved --label orch.volumes.consistency=hook --label 'orch.volumes.backup.hook=sleep 1d' \
    busybox:1.35 sleep 1d
"$orchctl" volume backup --detach dumped
with_volume restored --stop-grace-period 10m $saved busybox:1.35 sh -c "$stubborn"
"$orchctl" volume backup restored
"$orchctl" volume restore --detach --yes restored
with_volume moving --stop-grace-period 10m --constraint node.hostname==n2 busybox:1.35 sh -c "$stubborn"
"$orchctl" service update --quiet --constraint-rm node.hostname==n2 moving
"$orchctl" volume move --detach --to n1 moving
keep_marker Vacant moving
shows stopping volume inspect moving
shows stopping volume inspect restored
docker node update --availability pause n2
"$orchctl" volume ls

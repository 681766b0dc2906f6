#!/bin/sh
# Makes a cluster of every kind of object on n1 of a lab, with n2. $1 is orchctl, $2 the folder for the
# results, $3 a script that adds what the first release did not have.
set -eu
orchctl=$1 out=$2 new_objects=$3
mkdir -p "$out"
create() { docker service create --detach --quiet --no-resolve-image "$@" >/dev/null; }

# The release before may have made the cluster.
docker node ls >/dev/null 2>&1 || docker swarm init --advertise-addr 192.168.205.1 >/dev/null
token=$(docker swarm join-token --quiet worker)
for host in n2 n3; do
    DOCKER_HOST=unix:///run/orchd-lab/$host/orchd/docker.sock docker swarm join --token "$token" 192.168.205.1
done
DOCKER_HOST=unix:///run/orchd-lab/n3/orchd/docker.sock docker swarm leave
docker swarm update --task-history-limit 3 --snapshot-interval 30 --max-snapshots 0 --cert-expiry 720h
# What docker has no flags for. Few entries stay beside the snapshot, so that the files are small.
swarm() {
    path=$1
    shift
    curl -s --unix-socket "${DOCKER_HOST#unix://}" -H 'Content-Type: application/json' "$@" "http://d/swarm$path"
}
swarm '' >"$out/swarm"
python3 -c 'import json, sys
spec = json.load(sys.stdin)["Spec"]
spec["Raft"]["LogEntriesForSlowFollowers"] = 5
spec["Labels"] = {"orch.host-loss-delay": "1m"}
print(json.dumps(spec))' <"$out/swarm" >"$out/spec"
version=$(sed 's/.*"Version":{"Index":\([0-9]*\).*/\1/' "$out/swarm")
swarm "/update?version=$version" --data "@$out/spec"
docker node update --label-add zone=a --label-add orch.drain.order=start-first \
    --label-add orch.drain.max-unavailable=2 n1
docker node update --availability pause n2

docker network create --driver overlay --attachable --ipv6 --subnet 10.40.0.0/24 --subnet fd40::/64 \
    --gateway 10.40.0.7 --ip-range 10.40.0.128/25 --label tier=back back
docker network create --driver overlay --internal --opt com.docker.network.driver.mtu=1300 closed
printf 'secret of {{.Service.Name}}' | docker secret create --label a=1 --template-driver golang key -
printf 'plain' | docker config create --label b=2 settings -

create --name web --replicas 2 --network name=back,alias=www --network closed --publish 8080:80 \
    --label orch.endpoint.affinity=client-ip:600 --label orch.endpoint.drain=5s \
    --label orch.endpoint.publish.80/tcp.allow=192.168.205.0/24,10.0.0.0/8 \
    --label orch.endpoint.publish.80/tcp.deny=192.168.205.9 --label orch.update.progress-deadline=10m \
    --container-label orch.shm-size=64m --container-label orch.security-opt=no-new-privileges \
    --secret source=key,target=k,uid=1,gid=2,mode=0400 --config source=settings,target=/etc/settings \
    --constraint node.labels.zone==a --placement-pref spread=node.labels.zone --replicas-max-per-node 5 \
    --env A=1 --env 'NODE={{.Node.Hostname}}' --hostname 'web-{{.Task.Slot}}' --host db:10.40.0.9 \
    --dns 192.0.2.53 --dns-search example.org --dns-option ndots:2 --user 0:0 --group 5 --workdir / \
    --cap-add NET_ADMIN --cap-drop MKNOD --sysctl net.core.somaxconn=1024 --ulimit nofile=100:200 \
    --mount type=tmpfs,target=/t,tmpfs-size=1048576,tmpfs-mode=1777 \
    --mount type=volume,source=data,target=/data,volume-label=v=1,volume-opt=type=tmpfs,volume-opt=device=tmpfs \
    --mount type=bind,source=/etc/hostname,target=/h,readonly --init --stop-grace-period 3s --stop-signal TERM \
    --health-cmd true --health-interval 5s --health-timeout 2s --health-retries 2 --health-start-period 1s \
    --limit-cpu 1 --limit-memory 200M --limit-pids 50 --reserve-cpu 0.1 --reserve-memory 10M \
    --restart-condition any --restart-delay 1s --restart-max-attempts 9 --restart-window 60s \
    --update-delay 1s --update-parallelism 2 --update-order start-first --update-failure-action rollback \
    --update-monitor 1s --update-max-failure-ratio 0.5 --rollback-parallelism 1 --rollback-order stop-first \
    --log-driver json-file --log-opt max-size=1m busybox:1.35 httpd -f -h /bin
create --name names --mode global --endpoint-mode dnsrr --network back --read-only --tty \
    --publish published=5353,target=53,protocol=udp,mode=host redis:7
create --name batch --mode replicated-job --replicas 3 --max-concurrent 2 busybox:1.35 true
create --name everywhere --mode global-job busybox:1.35 true
create --name stuck --constraint node.labels.zone==none redis:7
create --name large --reserve-memory 100G --generic-resource GPU=1 redis:7 || true
mkdir -p "$out/login"
printf '{"auths":{"registry.invalid":{"auth":"dTpw"}}}' >"$out/login/config.json"
DOCKER_CONFIG=$out/login docker service create --detach --quiet --no-resolve-image --with-registry-auth \
    --restart-max-attempts 1 --restart-condition on-failure --name private registry.invalid/app:1 >/dev/null
docker run --detach --name guest --network back --network-alias visitor redis:7 >/dev/null
until docker service ls --filter name=web --format '{{.Replicas}}' | grep -q '^2/2'; do sleep 1; done
docker service update --detach --quiet --env-add B=2 web >/dev/null
docker service update --detach --quiet --limit-pids 60 names >/dev/null
docker service rollback --detach --quiet names >/dev/null
docker node rm --force n3
if [ -e "$new_objects" ]; then . "$new_objects"; fi
rm -r "$out/login"

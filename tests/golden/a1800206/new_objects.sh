# Read by fill.sh: what this release stores and the fourth one did not.
. "$(dirname "$new_objects")/../62a85642/new_objects.sh"

# Only a cluster with three managers accepts the labels for a lease.
on_n3() { DOCKER_HOST=unix:///run/orchd-lab/n3/orchd/docker.sock docker "$@"; }
managers() { until [ "$(docker node ls | grep -cE 'Leader|eachable')" = "$1" ]; do sleep 0.2; done; }
on_n3 swarm join --availability drain --token "$(docker swarm join-token --quiet manager)" 192.168.205.1
docker node promote n2
managers 3
with_volume leased --init $saved --label 'orch.volumes.backup=0 3 1 1 *' --label orch.volumes.recover.max-loss=24h \
    --label orch.volumes.recover.after=1h busybox:1.35 sleep 1d
docker node demote n3
managers 2
docker node demote n2
managers 1
on_n3 swarm leave --force
docker node rm --force n3

"$orchctl" ban add 198.51.100.0/24 --for 87600h --owner jail
"$orchctl" token create branches --role deployer --stack 'shop-*' --hostname '*.shop.test' --traefik-labels >/dev/null
"$orchctl" token update dashboard --logs
"$orchctl" volume backup --detach moving --to offsite
# The notes of the copies that a restore and a move have left.
tar -c -C "$volumes/db" --exclude '_data/*' . | xz >"$out/markers/volume.tar.xz"

"$orchctl" service create --quiet --name elected --init --update-monitor 1ms --publish 8092:80 \
    --label orch.endpoint.primary=exec:true --label orch.endpoint.local-ingress=true busybox:1.35 httpd -f
"$orchctl" notify add --format ntfy phone http://127.0.0.1:8092/topic
"$orchctl" notify add --format heartbeat alive http://127.0.0.1:8092/alive
# Without an ACME account, nothing is ordered. The proxy need not run.
"$orchctl" http enable --detach --image pushed:1
"$orchctl" service update --detach --constraint-add node.labels.zone==none orch-http
"$orchctl" http middleware set office ipAllowList sourceRange=192.0.2.0/24
"$orchctl" certificate create '*.shop.test' --issuer cluster
"$orchctl" service update --detach --label-add orch.http.80.hosts=www.shop.test \
    --label-add orch.http.80.middlewares=office elected

# `up` would push busybox into the state folder, so the program comes from the host.
mkdir "$out/project"
cat >"$out/project/compose.yaml" <<'END'
services:
  app:
    image: pushed:1
    command: sh -c 'touch /data/row /uploads/photo; exec httpd -f'
    init: true
    expose: [80]
    healthcheck: {test: "true", interval: 1s}
    volumes: ["data:/data", "./uploads:/uploads", "/var/cache/orchd-lab/busybox/bin/busybox:/bin/sh:ro"]
volumes:
  data:
END
compose() { (cd "$out/project" && DOCKER_CONFIG=/var/cache/orchd-lab/compose/usr/libexec/docker "$orchctl" compose "$@"); }
compose -p stopped up --wait
compose -p stopped stop
compose -p sleeping up --wait --sleep-after 1h
"$orchctl" stack sleep sleeping
compose -p removed up --wait --backup '0 3 1 1 *' --backup-to offsite
compose -p removed down

printf 'RESTIC_REPOSITORY=%s\nRESTIC_PASSWORD=other\n' "$out/swarm-repository" >"$out/swarm.env"
"$orchctl" swarm backup-schedule set --repository-file "$out/swarm.env" --schedule '0 3 1 1 *' --keep last=2
"$orchctl" volume ls

#!/bin/sh
# Makes a cluster of n1 with 0.5.0: a project, and the first snapshots in the repositories that are kept.
# $1 is that release's orchctl, and $2 the folder for the results.
set -eu
orchctl=$1 out=$2
export DOCKER_CONFIG=/var/cache/orchd-lab/compose/usr/libexec/docker

docker swarm init --advertise-addr 192.168.205.1 >/dev/null
# Tests unpack them at this path again.
mkdir /run/kept
printf 'RESTIC_REPOSITORY=/run/kept/volumes\nRESTIC_PASSWORD=volumes\n' | docker secret create kept -
printf 'RESTIC_REPOSITORY=/run/kept/swarm\nRESTIC_PASSWORD=swarm\n' >"$out/kept.env"
"$orchctl" service create --quiet --name ledger --init --update-monitor 1ms --label orch.volumes=move \
    --label orch.volumes.backup.to=kept --mount src=ledger,dst=/data busybox:1.35 sleep 1d
for row in first second; do
    "$orchctl" exec ledger.1 sh -c "echo $row >/data/row"
    "$orchctl" volume backup ledger
done

# `up` would push busybox into the state folder, so the image is tiny and the program comes from the host.
tar -c -C /etc hosts | docker import - tiny:1
mkdir -p "$out/notes/pages" "$out/notes/uploads"
cd "$out/notes"
echo hello >pages/index.html
echo seed >uploads/seed
echo hunter2 >password
cat >compose.yaml <<'END'
services:
  db:
    image: tiny:1
    command: sh -c 'echo $$VERSION >>/data/rows; touch /cache/entry; exec httpd -f'
    init: true
    expose: [80]
    environment: {VERSION: "${VERSION:-1}"}
    secrets: [password]
    healthcheck: {test: "${CHECK:-true}", interval: 2s, start_period: 24h}
    volumes: ["data:/data", /cache, &shell "/var/cache/orchd-lab/busybox/bin/busybox:/bin/sh:ro"]
  app:
    image: tiny:1
    command: sh -c 'touch /uploads/photo; exec httpd -f -h /pages'
    init: true
    expose: [80]
    depends_on: {db: {condition: service_healthy}}
    volumes: ["./uploads:/uploads", "./pages:/pages:ro", *shell]
secrets:
  password: {file: ./password}
volumes:
  data:
END
"$orchctl" compose -p legacy up --wait
"$orchctl" swarm backup-schedule set --repository-file "$out/kept.env" --schedule '0 3 1 1 *' --keep last=5

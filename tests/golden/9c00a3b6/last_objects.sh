#!/bin/sh
# Begins what a restart of n1 could end. The log is not synced again, so only its journal has these entries.
# $1 is orchctl, and $2 the folder for the results.
set -eu
orchctl=$1 out=$2
export DOCKER_CONFIG=/var/cache/orchd-lab/compose/usr/libexec/docker

# A restore that waits for a move, whose task does not stop.
until docker node update --availability active n2; do sleep 1; done
"$orchctl" service create --quiet --name queued --update-monitor 1ms --stop-grace-period 1h \
    --constraint node.hostname==n2 --label orch.volumes=move --label orch.volumes.backup.to=offsite \
    --mount src=queued,dst=/data busybox:1.35 sh -c 'trap "" TERM; sleep 1000000 & wait; wait'
"$orchctl" volume backup queued
"$orchctl" service update --quiet --constraint-rm node.hostname==n2 queued
"$orchctl" volume move --detach --to n1 queued
until "$orchctl" volume inspect queued | grep -q stopping; do sleep 0.2; done
"$orchctl" volume restore --detach --yes queued
docker node update --availability pause n2

# A plan that waits for a database which never gets healthy. Ctrl-C would cancel it.
cd "$out/notes"
CHECK=false "$orchctl" compose -p unfinished up --wait &
until docker service ps --format '{{.CurrentState}}' unfinished_db | grep -qE 'Starting|Running'; do sleep 1; done
kill -KILL $!

printf 'last' | docker config create journaled -
cp -r /run/kept "$out"
"$orchctl" volume ls

#!/bin/sh
# Adds snapshots of 0.6.0 to the repositories that are kept, while the cluster and so its backup are small.
# $1 is orchctl, and $2 the folder for the results.
set -eu
orchctl=$1 out=$2

until curl -s --unix-socket "${DOCKER_HOST#unix://}" http://d/orch/versions | grep -q '^{"Level":6'; do sleep 1; done
until "$orchctl" exec ledger.1 sh -c 'echo third >/data/row'; do sleep 1; done
"$orchctl" volume backup ledger
"$orchctl" swarm backup-schedule run
"$orchctl" swarm backup-schedule rm

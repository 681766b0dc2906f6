#!/bin/sh
# Makes the files of a release with the orchd of its commit, in that commit's own lab:
# `make.sh COMMIT CHECKOUT [OLDER]`, as root, while no lab is up. CHECKOUT is a worktree of the commit with a
# debug build. Its lab uses an engine that today's lab has unpacked, so that none has to be installed.
# OLDER is a directory with orchd and orchctl of the release before, for a folder with `before_upgrade.sh`.
set -eu
golden=$(dirname "$(realpath "$0")")
files=$golden/$1
cd "$2"
programs=$PWD/target/debug
state=/var/lib/orchd-lab/n1/orchd
engine=/var/cache/orchd-lab/engines/26/usr
export PATH="$engine/sbin:$engine/bin:$PATH"
out=$(mktemp -d)
trap 'cargo xtask lab down; rm -r "$out"' EXIT
on_n1() { cargo xtask lab exec n1 -- timeout 20m "$@"; }
# Runs a command while n1 has no orchd.
restart_with() {
    on_n1 sh -c 'pid=$(cat /run/orchd-lab/n1/orchd.pid); kill "$pid"; while [ -e "/proc/$pid" ]; do sleep 0.1; done'
    on_n1 "$@"
    cargo xtask lab start n1 orchd
}
pack() { tar --sort=name --owner=0 --group=0 --numeric-owner "$@" -c . | xz -9; }

cargo xtask lab up --nodes 3 --no-init
if [ -e "$files/before_upgrade.sh" ]; then
    restart_with mount --bind "$3/orchd" "$programs/orchd"
    on_n1 sh "$files/before_upgrade.sh" "$3/orchctl" "$out"
    restart_with umount --lazy "$programs/orchd"
    on_n1 sh "$files/after_upgrade.sh" "$programs/orchctl" "$out"
fi
on_n1 sh "$golden/fill.sh" "$programs/orchctl" "$out" "$files/new_objects.sh"
if [ -e "$files/last_objects.sh" ]; then
    # Stale encrypted pages would double the archive. On a small disk, orchd makes its log smaller, and after
    # a clean stop it needs no journal.
    on_n1 docker swarm update --snapshot-interval 10000
    restart_with sh -ec "cd $state; cp -p raft/applied raft/log.redb $out
        mount -t tmpfs -o size=48m,mode=700 raft raft; mv $out/applied $out/log.redb raft"
    on_n1 sh "$files/last_objects.sh" "$programs/orchctl" "$out"
fi
on_n1 "$programs/orchctl" swarm backup --quiet "$out/swarm.backup" >"$out/swarm.key"
cargo xtask lab kill n1 orchd
on_n1 cp -a "$state" "$out/state"
cp "$out/swarm.backup" "$out/swarm.key" "$files"
if [ -d "$out/markers" ]; then cp -r "$out/markers" "$files"; fi
if [ -d "$out/kept" ]; then pack -C "$out/kept" >"$files/restic.tar.xz"; fi
pack -C "$out/state" --exclude=lock --exclude='agent/restic/*' >"$files/state.tar.xz"
ls -l "$files"

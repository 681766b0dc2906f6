#!/bin/sh
# Makes the files of a release with the orchd of its commit, in that commit's own lab:
# `make.sh COMMIT CHECKOUT`, as root, while no lab is up. CHECKOUT is a worktree of the commit with a debug
# build. Its lab uses an engine that today's lab has unpacked, so that none has to be installed.
set -eu
golden=$(dirname "$(realpath "$0")")
files=$golden/$1
cd "$2"
engine=/var/cache/orchd-lab/engines/26/usr
export PATH="$engine/sbin:$engine/bin:$PATH"
out=$(mktemp -d)
trap 'cargo xtask lab down; rm -r "$out"' EXIT
cargo xtask lab up --nodes 3 --no-init
cargo xtask lab exec n1 -- sh "$golden/fill.sh" "$PWD/target/debug/orchctl" "$out" "$files/new_objects.sh"
cargo xtask lab kill n1 orchd
cp "$out/swarm.backup" "$out/swarm.key" "$files"
if [ -d "$out/markers" ]; then cp -r "$out/markers" "$files"; fi
tar -C /var/lib/orchd-lab/n1/orchd --sort=name --owner=0 --group=0 --numeric-owner --exclude=lock -c . |
    xz -9 >"$files/state.tar.xz"
ls -l "$files"

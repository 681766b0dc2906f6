# The first process of a thin host: sets up the host's file tree, then waits until it is killed.
# The kernel then ends all other processes of the host, and removes the mounts with the last one.
# Variables: NODE, STATE (the host's folder), RESOLV_CONF, NODES (number of hosts), SUBNET (first
# three bytes), UNPACKED (the files of packages that are not installed).
set -eu
hostname "$NODE"

# The host has its own /run, so that plugin sockets, engine sockets and shims of two hosts do not
# conflict. It shares only the lab's folder and the network namespaces with the machine.
run="$STATE/run"
mkdir -p "$run"
mount -t tmpfs -o mode=755 run "$run"
mkdir -p "$run/orchd-lab" "$run/netns" "$run/docker/plugins" "$run/lock" "$run/mount" \
    "$run/etc" "$run/etc-work"
mount --bind /run/orchd-lab "$run/orchd-lab"
mount --rbind /run/netns "$run/netns"
mount --move "$run" /run

# The host has its own /etc: an engine writes a key file there, and the resolver is one that refuses
# at once.
mount -t overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/etc-work etc /etc
rm -rf /etc/docker /etc/resolv.conf
printf %s "$RESOLV_CONF" >/etc/resolv.conf
{
    echo "127.0.0.1 localhost"
    echo "::1 localhost"
    index=1
    while [ "$index" -le "$NODES" ]; do
        echo "$SUBNET.$index n$index"
        index=$((index + 1))
    done
} >/etc/hosts

# orchd runs rsync in a sandbox, which has only the system's directories. It finds this mount as /bin.
if [ ! -e /usr/bin/rsync ] && [ -e "$UNPACKED/usr/bin/rsync" ]; then
    mount -t overlay -o "lowerdir=/usr/bin:$UNPACKED/usr/bin" programs /usr/bin
fi

# The host has its own BPF file system, so that its pins are gone when it ends.
mount -t bpf bpf /sys/fs/bpf

touch "/run/orchd-lab/$NODE/ready"
# Orphans of the host become children of this shell. `wait` also reaps those.
while :; do
    sleep 1000000 &
    wait
done

# The first process of a full host: assembles the host's file tree and becomes its systemd.
# Variables: NODE, STATE (the host's folder), BASE (the Debian below its own files), RUN (its /run),
# SHARED (a folder of this machine that the host sees too).
set -eu

# systemd manages a whole tree of cgroups. In a cgroup namespace it begins at the host's own cgroup.
if [ -z "${OWN_CGROUPS:-}" ]; then
    groups="$STATE/cgroups"
    mkdir -p "$groups"
    mount -t cgroup2 cgroup2 "$groups"
    # Cgroups from before a reboot delegate controllers, so no process can start in them.
    [ ! -d "$groups/orchlab/$NODE" ] || find "$groups/orchlab/$NODE" -depth -type d -exec rmdir {} +
    mkdir -p "$groups/orchlab/$NODE"
    for level in "$groups" "$groups/orchlab"; do
        for controller in $(cat "$level/cgroup.controllers"); do
            # Some machines cannot delegate all controllers. Hosts work without them.
            echo "+$controller" >"$level/cgroup.subtree_control" || true
        done
    done
    echo 0 >"$groups/orchlab/$NODE/cgroup.procs"
    umount "$groups"
    OWN_CGROUPS=yes exec unshare --cgroup --ipc sh "$0"
fi

root="$STATE/root"
mkdir -p "$root" "$STATE/files" "$STATE/work" "$STATE/docker" "$STATE/containerd"
mount -t overlay -o "lowerdir=$BASE,upperdir=$STATE/files,workdir=$STATE/work" "$NODE" "$root"
if [ -e "$STATE/docker.img" ]; then
    mount -o loop,discard "$STATE/docker.img" "$STATE/docker"
    # Images and the files of containers are in containerd's directory, and share the disk.
    mkdir -p "$STATE/docker/image-store"
    mount --bind "$STATE/docker/image-store" "$STATE/containerd"
fi
# Engines make overlays, which cannot be on another overlay.
for engine in docker containerd; do
    mkdir -p "$root/var/lib/$engine"
    mount --bind "$STATE/$engine" "$root/var/lib/$engine"
done
# Mounted first, because SHARED may be below /tmp.
mount -t tmpfs tmp "$root/tmp"
mkdir -p "$root$SHARED" "$root/var/log/lab"
mount --bind "$SHARED" "$root$SHARED"
mount --bind "$STATE/log" "$root/var/log/lab"
mount --bind "$RUN" "$root/run"

mount -t proc proc "$root/proc"
mount -t sysfs sys "$root/sys"
mount -t cgroup2 cgroup2 "$root/sys/fs/cgroup"
mount -t bpf bpf "$root/sys/fs/bpf"

# Of the kernel's settings, the host may change only those of its network.
mount --bind "$root/proc/sys" "$root/proc/sys"
mount --bind "$root/proc/sys/net" "$root/proc/sys/net"
mount -o remount,bind,ro "$root/proc/sys"
# This machine's kernel command line may name disks and units that the host does not have.
echo "systemd.gpt_auto=0 systemd.getty_auto=0 systemd.firstboot=0" >"$root/run/cmdline"
mount --bind "$root/run/cmdline" "$root/proc/cmdline"
# Each boot has its own ID, as under systemd-nspawn. With this machine's, `journalctl --boot` would
# include the host's earlier boots, and the lab's logs would repeat them.
cat /proc/sys/kernel/random/uuid >"$root/run/boot_id"
mount --bind "$root/run/boot_id" "$root/proc/sys/kernel/random/boot_id"

mount -t tmpfs -o mode=755 dev "$root/dev"
mkdir "$root/dev/pts" "$root/dev/shm" "$root/dev/net"
for device in null zero full random urandom tty net/tun; do
    touch "$root/dev/$device"
    mount --bind "/dev/$device" "$root/dev/$device"
done
mount -t devpts -o newinstance,ptmxmode=0666,mode=620 devpts "$root/dev/pts"
mount -t tmpfs shm "$root/dev/shm"
ln -s pts/ptmx "$root/dev/ptmx"
ln -s /proc/self/fd "$root/dev/fd"
ln -s fd/0 "$root/dev/stdin"
ln -s fd/1 "$root/dev/stdout"
ln -s fd/2 "$root/dev/stderr"

cd "$root"
mkdir -p mnt
pivot_root . mnt
umount -l /mnt
# The host may not set the clock or load kernel modules, which are this machine's.
exec env -i PATH=/usr/sbin:/usr/bin \
    setpriv --bounding-set=-sys_time,-sys_module --inh-caps=-sys_time,-sys_module /sbin/init

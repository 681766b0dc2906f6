# Starts systemd from the machine's disk. Copies the machine's own files there before the first
# boot.
while [ ! -e /dev/vda ]; do
    sleep 1
done
mount -t ext4 /dev/vda /disk || exit 1
# With tar, because some files replace links, which cp would follow.
[ -e /disk/etc/machine-id ] || tar -c -C /files . | tar -x -C /disk
umount /sys/fs/bpf /sys/fs/cgroup /sys /proc /run /tmp
mount --move /dev /disk/dev
exec switch_root /disk /sbin/init

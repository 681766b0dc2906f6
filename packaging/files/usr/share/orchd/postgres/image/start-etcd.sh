set -eu
name=$(hostname)
state=new
export ETCDCTL_ENDPOINTS=etcd-1:2379,etcd-2:2379,etcd-3:2379

# A member that has lost its volume has forgotten its votes, and must join as a new one. One of
# the first three that is only late is listed with its name, but without a client URL.
if [ ! -d /data/etcd/member/wal ] && members=$(etcdctl --command-timeout 3s member list) &&
    ! echo "$members" | grep -q ", $name, http://$name:2380, ,"; then
    state=existing
    former=$(echo "$members" | grep "//$name:2379" | cut -d, -f1)
    [ -z "$former" ] || etcdctl member remove "$former"
    etcdctl member list | grep -q "//$name:2380" ||
        etcdctl member add "$name" --peer-urls "http://$name:2380"
fi

etcd --name "$name" --data-dir /data/etcd --auto-compaction-retention 1h --log-level warn \
    --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls "http://$name:2379" \
    --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls "http://$name:2380" \
    --initial-cluster etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380 \
    --initial-cluster-state $state &
trap 'kill $!; wait; exit' TERM
status=0
wait $! || status=$?

# etcd gives up on damaged or outdated data. If both others are healthy, they have all of it, and
# the next task joins as a new member. A status above 128 is that of a signal.
others=$(echo $ETCDCTL_ENDPOINTS | tr , '\n' | grep -v "^$name:" | paste -sd,)
if [ $status -le 128 ] && ETCDCTL_ENDPOINTS=$others etcdctl endpoint health; then
    echo "Discarding the data of $name, which will join again"
    rm -rf /data/discarded
    mv /data/etcd /data/discarded
fi
exit $status

# Each task runs Redis and a Sentinel. A new task asks the other Sentinels for the master.
name: cache
services:
  redis:
    image: redis:7
    hostname: "redis-{{.Task.Slot}}"
    ports: ["6379:6379"]
    command:
      - sh
      - -c
      - |
        for peer in redis-1 redis-2 redis-3; do
          master=$$(timeout 2 redis-cli -h $$peer -p 26379 sentinel get-master-addr-by-name main | head -1)
          [ -z "$$master" ] || break
        done
        until [ -n "$$master" ]; do master=$$(ping -c1 redis-1 | sed -n '1s/[^(]*(\([^)]*\).*/\1/p'); done
        hostname -i | grep -qwF $$master || follow="--replicaof $$master 6379"
        cat >/tmp/sentinel.conf <<END
        sentinel monitor main $$master 6379 2
        sentinel down-after-milliseconds main 5000
        sentinel failover-timeout main 10000
        END
        redis-server /tmp/sentinel.conf --sentinel &
        exec redis-server --protected-mode no --min-replicas-to-write 1 $$follow
    deploy:
      replicas: 3
      placement: {max_replicas_per_node: 1, constraints: [node.role==worker]}
      labels:
        orch.endpoint.primary: "exec:redis-cli role | grep -qx master"

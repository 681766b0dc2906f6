api=http://127.0.0.1:8008
curl -fso /dev/null $api/primary && exit
# A standby whose WAL is gone also streams for a moment at each attempt, but is far behind.
curl -fs "$api/replica?lag=64MB" | grep -q '"streaming"'

compose up -d
await '(healthy)' $COMPOSE ps --format '{{.Status}}' cache | grep -o '(healthy)'
inside cache redis-cli -h cache del ready
await '(unhealthy)' $COMPOSE ps --format '{{.Status}}' cache | grep -o '(unhealthy)'
inside cache redis-cli -h cache incr survivor
$COMPOSE run --rm -T cache redis-cli -h cache incr survivor </dev/null
compose up -d patient || echo "exit code $?"
for code in 0 3 0; do
    CODE=$code compose up --exit-code-from test test && echo passed || echo "exit code $?"
done
compose --profile '*' down

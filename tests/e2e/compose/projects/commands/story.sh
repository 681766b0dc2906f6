compose up </dev/null
compose up </dev/null
$COMPOSE logs --no-log-prefix once | grep -o done
$COMPOSE run --rm -T -e A=1 -w /state tool sh -c 'cat runs; echo $A; ulimit -n; touch /scratch/a' </dev/null
$COMPOSE run --rm -T tool sh -c 'exit 42' </dev/null || echo "exit code $?"
seq 300000 | gzip -n | $COMPOSE run --rm -T tool cat | gunzip | sha256sum
compose run --rm -T tool no-such-program || echo refused
compose down -v

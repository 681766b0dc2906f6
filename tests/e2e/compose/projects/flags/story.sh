use_compose_5

echo "config prints a file that up accepts"
$COMPOSE config >merged.yml
compose -f merged.yml up --no-start
$COMPOSE ps -a --format '{{.Service}} {{.State}}'
compose --compatibility -f merged.yml up -d
inside a cat /conf/file
$COMPOSE config --volumes
$COMPOSE config --format json | grep -c '"VERSION": "1"'
$COMPOSE config --no-interpolate | grep -c 'VERSION:-1'

echo "--no-recreate only scales"
(export VERSION=2; compose up -d --no-recreate --scale a=2)
inside --index 1 a sh -c 'echo $VERSION'
$COMPOSE ps -q a | wc -l

echo "One-off tasks"
printf 'A=file\nB="file b"\n' >vars
$COMPOSE run --rm -T --env-from-file vars -e A=flag tool sh -c 'echo $A, $B' </dev/null
compose run -d --rm tool true
compose run -d --rm tool sh -c 'until [ -e /end ]; do sleep 0.1; done; sleep 1'
one_offs() { $COMPOSE --profile tool ps -a --format '{{.Name}}' | grep -c -- -run- || true; }
await 1 one_offs
inside tool touch /end
await 0 one_offs

echo "attach: false"
$COMPOSE up loud quiet </dev/null | grep -o -e 'loud$' -e 'hidden$' | sort -u
await exited $COMPOSE ps -a --format '{{.State}}' loud
compose push
compose --profile '*' down -v

echo "Two services with one container_name"
compose -f twins.yaml up -d || echo "not both"
compose -f twins.yaml up -d one
compose -f twins.yaml down
$COMPOSE -f twins.yaml ps -q | wc -l

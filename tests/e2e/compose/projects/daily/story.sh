starts() { await start inside db cat /scratch/starts | wc -l; }

(cd conf && compose up -d)
await one get 127.0.0.1:8105/seen
$COMPOSE port web 80
$COMPOSE config --services | sort
$COMPOSE top db | grep -o 'sleep 1d'

echo two >conf/setting
compose restart web
await two get 127.0.0.1:8105/seen

VERSION=2 compose up -d
compose scale db=2
$COMPOSE ps -q db | wc -l
compose scale db=1
$COMPOSE ls -q
$COMPOSE run --rm -T --no-deps -v $PWD/conf:/other:ro db cat /other/setting </dev/null

compose stop -t 1
$COMPOSE ps -q | wc -l
compose start
$COMPOSE ps --services | sort
compose cp conf/setting db:/store/copied
compose cp db:/store/copied fetched && cat fetched

compose kill web
$COMPOSE ps --services
compose rm -f
compose down db
$COMPOSE ps -q | wc -l
compose down
compose up -d
starts
inside db cat /store/copied
await first get 127.0.0.1:8105/first
compose down -v

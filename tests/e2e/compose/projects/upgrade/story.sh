# The commands of upgrades and restores, as Mastodon, Zulip, authentik, Plausible, Sentry, mailcow,
# Immich and Supabase use them.
running() { $COMPOSE ps --filter status=running --services | sort | xargs; }

echo RELEASE=1 >.env
compose up --wait
inside db sh -c 'echo row >/data/rows'

# Migrations run with the new release while the old one serves.
echo RELEASE=2 >.env
$COMPOSE run --rm -e EARLY=true web sh -c 'echo "migration $RELEASE $EARLY"' </dev/null
inside web sh -c 'echo $RELEASE'
compose up -d --force-recreate --no-deps web
await 'release 2' plain_logs web | tail -n 1

# A new major version of the database gets a new volume, and a dump.
compose up --wait db
compose stop web
running
$COMPOSE exec -u root db cat /data/rows </dev/null >dump
compose rm --force --stop db
echo DB_VOLUME=new >>.env
# orchd gives a service other data only if the file says so.
echo 'x-orch: {moved: {new: new}}' >>docker-compose.yml
compose up db -d --wait
$COMPOSE exec -T db sh -c 'cat >>/data/rows' <dump
compose up --wait
inside web wget -qO- db/rows

# Only the proxy runs during the rest of it.
compose rm -fsv $($COMPOSE config --services | grep -vx proxy)
running

# A restore begins with nothing.
compose down -v
compose create
running
compose start db
await restored $COMPOSE exec -T db sh -c 'echo restored >/data/rows; cat /data/rows' </dev/null
compose up -d --remove-orphans
running
mv .env example.env
compose --env-file example.env down -v --remove-orphans

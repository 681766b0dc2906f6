compose up -d
await 1 get 127.0.0.1:8102/schema
$COMPOSE run --rm -T migrate </dev/null
compose down
compose up -d
await 3 get 127.0.0.1:8102/schema
compose down -v
compose up -d
await 1 get 127.0.0.1:8102/schema
compose down -v

compose up -d
await tea get 127.0.0.1:8101/products
inside app psql -c "insert into products values ('coffee')"
# The database is recreated, and keeps its image's VOLUME.
echo 'echo second build' >>app/products
RELEASE=2 compose up -d --build
compose restart proxy
await second get 127.0.0.1:8101/products
compose down -v

compose up -d
for replica in 1 2; do
    echo "from $replica" | $COMPOSE exec -T --index $replica app sh -c "cat >/srv/uploads/$replica"
    get 127.0.0.1:8103/$replica
done
inside backup ls /srv/uploads
inside files touch /www/3 2>&1 || echo refused
compose down -v

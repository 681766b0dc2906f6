echo 'echo executed' >script
compose up -d
inside reader sh -c 'cat /a.pem; wc -c /run/secrets/empty'
for replica in 1 2; do
    name=$(inside --index $replica w hostname)
    await $name inside reader wget -qO- details-w-$replica/name | wc -l
done

# Docker Compose recreates a container the first time that --no-deps drops its dependencies.
compose up -d --no-deps reader
before=$($COMPOSE ps -q reader)
chmod g+w script
compose up -d --no-deps reader
[ "$($COMPOSE ps -q reader)" = "$before" ] && echo "a umask restarts nothing"
chmod +x script
compose up -d --no-deps reader
inside reader sh -c /script

inside --index 1 w touch /scratch/old
compose up -d -V --force-recreate w
inside --index 1 w ls /scratch

for command in down stop kill restart start logs ps; do
    compose $command typo || echo "$command refuses a typo"
done
compose --profile slow stop job
compose --profile slow down job

compose --profile slow up -d job
await job $COMPOSE --profile slow ps --services job
compose --profile slow kill job
$COMPOSE --profile slow ps -q job | wc -l
compose --profile slow start job
await job $COMPOSE --profile slow ps --services job
compose --profile slow stop job
$COMPOSE --profile slow ps -q job | wc -l

compose run -d -p 8113:80 w
compose rm -f
get 127.0.0.1:8113/name | wc -l
compose --profile slow down -v --remove-orphans --rmi local
case $COMPOSE in
orchctl*) orchctl image ls ;;
*) ${COMPOSE% compose} image ls ;;
esac | grep details-w || echo "the image is gone"

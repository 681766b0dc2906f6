set -eu
umask 077
name=$(hostname)
password=$(cat /run/secrets/patroni-password)

# patronictl reads this file too.
cat /opt/patroni.yml - >/tmp/patroni.yml <<END
name: $name
restapi:
  listen: 0.0.0.0:8008
  connect_address: $name:8008
  authentication:
    username: patroni
    password: |-
      $password
END

# In the background, so that the task can be stopped while it waits.
trap exit TERM
members prepare &
wait $!

PATRONI_SUPERUSER_PASSWORD=$(cat /run/secrets/postgres-password)
export PATRONI_SUPERUSER_USERNAME=postgres PATRONI_SUPERUSER_PASSWORD
export PATRONI_REPLICATION_USERNAME=replicator PATRONI_REPLICATION_PASSWORD="$password"
export PATRONI_POSTGRESQL_CONNECT_ADDRESS="$name:5432"
exec patroni /tmp/patroni.yml

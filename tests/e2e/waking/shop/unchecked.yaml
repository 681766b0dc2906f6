# The same shop without a health check. Only the first deployment has to wait for the database.
services:
  db:
    healthcheck: { disable: true }
  migrate:
    command:
      - sh
      - -ec
      - |
        until pg_isready -h db -U postgres; do sleep 1; done
        psql -h db -U postgres -c "create table if not exists visits (number serial);
          create table if not exists migrations (); insert into migrations default values"
    depends_on:
      db: { condition: service_started }

FROM debian:13-slim
# The user's id must stay the same in every build, because it owns the volumes.
RUN (id postgres || useradd --system --uid 999 --user-group --home /var/lib/postgresql postgres) \
 && apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
      postgresql-17 patroni python3-etcd etcd-server etcd-client curl \
 && rm -rf /var/lib/apt/lists/* /var/lib/postgresql/17 \
 && install -d -o postgres -g postgres /data /run/postgresql
COPY --chown=postgres patroni.yml healthy.sh members.py start-etcd.sh start-patroni.sh /opt/
RUN install /opt/members.py /usr/local/bin/members
ENV PATH=/usr/lib/postgresql/17/bin:$PATH LANG=C.UTF-8 PATRONICTL_CONFIG_FILE=/tmp/patroni.yml
USER postgres

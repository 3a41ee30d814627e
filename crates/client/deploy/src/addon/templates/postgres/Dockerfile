ARG VERSION=17
FROM debian:trixie-slim AS version-17
FROM debian:forky-slim AS version-18

FROM version-$VERSION
ARG VERSION
# All versions need the same user ID, because they share the volume during an upgrade.
RUN groupadd --system --non-unique --gid 999 postgres \
 && useradd --system --non-unique --uid 999 --gid postgres --home-dir /var/lib/postgresql postgres \
 && apt-get update \
 && export DEBIAN_FRONTEND=noninteractive \
 && apt-get upgrade --yes \
 && apt-get install --yes --no-install-recommends postgresql-common \
 && echo 'create_main_cluster = false' >> /etc/postgresql-common/createcluster.conf \
 && apt-get install --yes --no-install-recommends postgresql-$VERSION pgbackrest patroni python3-etcd python3-psycopg2 curl socat \
 && rm -rf /var/lib/apt/lists/* \
 && install --directory --owner postgres --group postgres /data
ARG PGVECTOR POSTGIS
RUN packages=$([ "$PGVECTOR" = false ] || echo postgresql-$VERSION-pgvector; [ "$POSTGIS" = false ] || echo postgresql-$VERSION-postgis-3) \
 && if [ -n "$packages" ]; then \
        apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends $packages \
        && rm -rf /var/lib/apt/lists/*; \
    fi
ENV PG_MAJOR=$VERSION PATH=/usr/lib/postgresql/$VERSION/bin:$PATH LANG=C.UTF-8
USER postgres
CMD ["member", "run"]

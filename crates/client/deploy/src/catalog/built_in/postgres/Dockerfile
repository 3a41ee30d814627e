# Debian 12's Patroni loses acknowledged writes when a frozen primary resumes after a failover.
FROM debian:trixie-slim AS postgres
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends postgresql-common \
 && echo 'create_main_cluster = false' >> /etc/postgresql-common/createcluster.conf \
 && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends postgresql-17 \
 && rm -rf /var/lib/apt/lists/* \
 && install --directory --owner postgres --group postgres /data
ENV PATH=/usr/lib/postgresql/17/bin:$PATH LANG=C.UTF-8
COPY --chmod=755 member /usr/local/bin/
USER postgres
CMD ["member", "run"]

FROM postgres AS patroni
USER root
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends patroni python3-etcd curl \
 && rm -rf /var/lib/apt/lists/*
USER postgres
CMD ["member", "run-patroni"]

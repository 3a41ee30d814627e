FROM debian:trixie-slim
RUN apt-get update \
 && export DEBIAN_FRONTEND=noninteractive \
 && apt-get upgrade --yes \
 && apt-get install --yes --no-install-recommends mariadb-server \
 && rm -rf /var/lib/apt/lists/* /var/lib/mysql \
 && usermod --non-unique --uid 999 mysql \
 && install --directory --owner mysql /data /run/mysqld
USER mysql
CMD ["member", "run"]

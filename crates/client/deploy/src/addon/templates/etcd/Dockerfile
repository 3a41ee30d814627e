FROM debian:trixie-slim
RUN apt-get update \
 && export DEBIAN_FRONTEND=noninteractive \
 && apt-get upgrade --yes \
 && apt-get install --yes --no-install-recommends etcd-server etcd-client curl \
 && rm -rf /var/lib/apt/lists/* \
 && install --directory --owner etcd --group etcd /data
USER etcd
CMD ["member", "run"]

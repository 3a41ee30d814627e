FROM debian:bookworm-slim
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends etcd-server etcd-client curl \
 && rm -rf /var/lib/apt/lists/* \
 && install --directory --owner etcd --group etcd /data
COPY --chmod=755 member /usr/local/bin/
USER etcd
CMD ["member", "run"]

# Debian 12 has no Valkey.
FROM debian:forky-slim
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends valkey-server \
 && rm -rf /var/lib/apt/lists/* \
 && install --directory --owner valkey --group valkey /data
COPY --chmod=755 member /usr/local/bin/
USER valkey
WORKDIR /data
CMD ["member", "run"]

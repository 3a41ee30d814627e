ARG VERSION=8
FROM debian:trixie-slim AS version-8
FROM debian:forky-slim AS version-9

FROM version-$VERSION
ARG VERSION
# The build fails if Debian's testing release has moved on to another major version.
RUN apt-get update \
 && export DEBIAN_FRONTEND=noninteractive \
 && apt-get upgrade --yes \
 && apt-get install --yes --no-install-recommends "valkey-server=$VERSION.*" \
 && rm -rf /var/lib/apt/lists/* \
 && usermod --non-unique --uid 999 valkey \
 && install --directory --owner valkey /data
USER valkey
WORKDIR /data
CMD ["member", "run"]

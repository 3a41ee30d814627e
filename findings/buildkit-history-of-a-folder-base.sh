#!/usr/bin/env bash
# Docker 28.5.2 writes another history into an image whose stage begins with a folder (`--build-context NAME=FOLDER`, `FROM NAME`).
# Its lines are not the instructions in their usual form, but the titles of the progress display, with step numbers and flags.
# The same instruction above `scratch` gets the usual line.
#
# So a tool that reads `created_by` finds no instruction at the start of such a line. This script needs root.
#
# Seen on 2026-12-29 with Debian forky's packages, the last two lines of this script:
#   scratch: COPY f g # buildkit
#   folder: [stage-0 1/2] COPY --from=folder f g
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo 'deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian forky main' >sources.list
mkdir -p state/lists/partial cache/archives/partial context files
apt=(apt-get -qq -o APT::Sandbox::User=root -o "Dir::Etc::SourceList=$folder/sources.list" -o Dir::Etc::SourceParts=/nonexistent
    -o "Dir::State=$folder/state" -o "Dir::Cache=$folder/cache")
"${apt[@]}" update
"${apt[@]}" download docker.io=28.5.2+dfsg4-5 docker-cli=28.5.2+dfsg4-5 docker-buildx=0.29.1+ds1-4 containerd=2.1.9+ds1-5
for package in *.deb; do dpkg -x "$package" tree; done
echo "{\"cliPluginsExtraDirs\": [\"$folder/tree/usr/libexec/docker/cli-plugins\"]}" >config.json
echo 1 >files/f
cat >inside.sh <<'INSIDE'
export PATH=$PWD/tree/usr/bin:$PWD/tree/usr/sbin:$PATH DOCKER_CONFIG=$PWD DOCKER_HOST=unix://$PWD/sock
mount -t tmpfs none /run
dockerd --data-root "$PWD/data" --exec-root "$PWD/exec" --host "$DOCKER_HOST" --bridge none --iptables=false --ip6tables=false >log 2>&1 &
for _ in $(seq 120); do docker version >/dev/null 2>&1 && break; sleep 0.5; done
for base in scratch folder; do
    printf 'FROM %s\nCOPY --from=folder f g\n' $base >context/Dockerfile
    docker build -q -t made --build-context folder=files context >/dev/null
    echo "$base: $(docker history --no-trunc --format '{{.CreatedBy}}' made | head -1)"
done
INSIDE
# The daemon and its mounts end with these namespaces.
unshare --net --mount --pid --fork --mount-proc bash -e inside.sh | tee seen
grep -qxF 'scratch: COPY f g # buildkit' seen
grep -qxF 'folder: [stage-0 1/2] COPY --from=folder f g' seen

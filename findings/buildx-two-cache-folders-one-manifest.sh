#!/usr/bin/env bash
# One `docker build` may write several caches of type `local`. But buildx 0.29.1 gets only one manifest back from Docker 28.5.2, and
# writes it into the index of every folder. With `mode=min` and `mode=max` the manifests differ. So the index of one folder names a
# blob that this folder lacks, and the build succeeds without a warning.
#
# The containerd image store is on, because the classic one exports no caches. This script needs root.
#
# Seen on 2026-12-30 with Debian forky's packages, the last lines of this script:
#   different manifests in the two indexes: 1
#   folders that have the manifest of their index: 1
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo 'deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian forky main' >sources.list
mkdir -p state/lists/partial cache/archives/partial context
apt=(apt-get -qq -o APT::Sandbox::User=root -o "Dir::Etc::SourceList=$folder/sources.list" -o Dir::Etc::SourceParts=/nonexistent
    -o "Dir::State=$folder/state" -o "Dir::Cache=$folder/cache")
"${apt[@]}" update
"${apt[@]}" download docker.io=28.5.2+dfsg4-5 docker-cli=28.5.2+dfsg4-5 docker-buildx=0.29.1+ds1-4 containerd=2.1.9+ds1-5
for package in *.deb; do dpkg -x "$package" tree; done
echo "{\"cliPluginsExtraDirs\": [\"$folder/tree/usr/libexec/docker/cli-plugins\"]}" >config.json
echo 1 >context/one
echo 2 >context/two
printf 'FROM scratch AS both\nCOPY one two /\nFROM scratch\nCOPY --from=both /one /\n' >context/Dockerfile
cat >inside.sh <<'INSIDE'
export PATH=$PWD/tree/usr/bin:$PWD/tree/usr/sbin:$PATH DOCKER_CONFIG=$PWD DOCKER_HOST=unix://$PWD/sock
mount -t tmpfs none /run
dockerd --feature containerd-snapshotter --data-root "$PWD/data" --exec-root "$PWD/exec" --host "$DOCKER_HOST" \
    --bridge none --iptables=false --ip6tables=false >log 2>&1 &
for _ in $(seq 120); do docker version >/dev/null 2>&1 && break; sleep 0.5; done
docker build -q --cache-to type=local,dest=min --cache-to type=local,dest=max,mode=max context >/dev/null
INSIDE
# The daemon and its mounts end with these namespaces.
unshare --net --mount --pid --fork --mount-proc bash -e inside.sh
named() { grep -oE '[0-9a-f]{64}' "$1/index.json"; }
{
    echo "different manifests in the two indexes: $({ named min; named max; } | sort -u | wc -l)"
    echo "folders that have the manifest of their index: $(find min max -name "$(named min)" | wc -l)"
} | tee seen
[ "$(grep -c ': 1$' seen)" = 2 ]

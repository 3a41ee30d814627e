#!/usr/bin/env bash
# `docker buildx bake URL` reads a definition that is a single file. If the URL gives a tar archive with that file, buildx 0.29.1 and
# 0.34.1 fail with an error about one of their own Go types.
#
# The daemon is Docker 28.5.2. This script needs root.
#
# Seen on 2026-12-30 with the packages of Debian forky and conda-forge, the last lines of this script:
#   0.29.1 docker-bake.hcl: "baked"
#   0.29.1 project.tgz: ERROR: failed to solve: invalid input type *llb.State for copy
#   0.34.1 docker-bake.hcl: "baked"
#   0.34.1 project.tgz: ERROR: failed to solve: invalid input type *llb.State for copy
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo 'deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian forky main' >sources.list
mkdir -p state/lists/partial cache/archives/partial www
apt=(apt-get -qq -o APT::Sandbox::User=root -o "Dir::Etc::SourceList=$folder/sources.list" -o Dir::Etc::SourceParts=/nonexistent
    -o "Dir::State=$folder/state" -o "Dir::Cache=$folder/cache")
"${apt[@]}" update
"${apt[@]}" download docker.io=28.5.2+dfsg4-5 docker-cli=28.5.2+dfsg4-5 docker-buildx=0.29.1+ds1-4 containerd=2.1.9+ds1-5
for package in *.deb; do dpkg -x "$package" tree; done
micromamba create --yes --quiet --prefix "$folder/env" --channel conda-forge docker-buildx=0.34.1 >/dev/null
ln -s "$folder/tree/usr/libexec/docker/cli-plugins/docker-buildx" 0.29.1
ln -s "$folder/env/bin/docker-buildx" 0.34.1
echo 'target "default" { tags = ["baked"] }' >www/docker-bake.hcl
tar -czf www/project.tgz -C www docker-bake.hcl
cat >inside.sh <<'INSIDE'
export PATH=$PWD/tree/usr/bin:$PWD/tree/usr/sbin:$PATH DOCKER_CONFIG=$PWD DOCKER_HOST=unix://$PWD/sock
mount -t tmpfs none /run
ip link set lo up
python3 -m http.server --bind 127.0.0.1 --directory www 8000 >/dev/null 2>&1 &
dockerd --data-root "$PWD/data" --exec-root "$PWD/exec" --host "$DOCKER_HOST" --bridge none --iptables=false --ip6tables=false >log 2>&1 &
for _ in $(seq 120); do docker version >/dev/null 2>&1 && curl -sf 127.0.0.1:8000 >/dev/null && break; sleep 0.5; done
for version in 0.29.1 0.34.1; do
    for file in docker-bake.hcl project.tgz; do
        echo "$version $file: $(./$version bake --print http://127.0.0.1:8000/$file 2>&1 | grep -oE '"baked"|^ERROR.*' | head -n 1)"
    done
done
INSIDE
# The daemon and its mounts end with these namespaces.
unshare --net --mount --pid --fork --mount-proc bash -e inside.sh | tee seen
[ "$(grep -cE 'hcl: "baked"$|tgz: .*invalid input type \*llb.State for copy$' seen)" = 4 ]

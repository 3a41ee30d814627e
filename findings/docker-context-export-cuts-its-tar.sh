#!/usr/bin/env bash
# `docker context export` writes a tar without its end. If the context has certificates, GNU tar and Python refuse the archive.
#
# The command succeeds, and `docker context import` reads the file. But it stops right after the last byte of the last file: the
# padding to 512 bytes and the two empty blocks are missing. So a program that reads contexts must accept a tar that ends too soon.
#
# Seen on 2026-12-25 with conda-forge's docker-cli 29.5.2, GNU tar 1.34 and Python 3.11 (and by hand with the clients 20.10.24 and 28.5.2):
#   the archive ends within a block
#   GNU tar: tar: Unexpected EOF in archive
#   Python: unexpected end of data
#   docker context import: accepted
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/env" --channel conda-forge docker-cli=29.5.2 >/dev/null
docker() {
    env -i DOCKER_CONFIG="$folder/config" "$folder/env/bin/docker" "$@" >/dev/null 2>&1
}
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=example -days 2 -keyout key.pem -out cert.pem 2>/dev/null
docker context create first --docker host=tcp://127.0.0.1:2376,ca=cert.pem,cert=cert.pem,key=key.pem
docker context export first context.tar
{
    (($(stat --format %s context.tar) % 512)) && echo "the archive ends within a block"
    echo "GNU tar: $(LC_ALL=C tar --list --file context.tar 2>&1 >/dev/null | head -n 1 || true)"
    python3 - <<'PY'
import tarfile
try:
    tarfile.open("context.tar").getnames()
    print("Python: accepted")
except tarfile.ReadError as error:
    print("Python:", error)
PY
    docker context import second context.tar && echo "docker context import: accepted"
} >seen
cat seen
diff seen - <<'END'
the archive ends within a block
GNU tar: tar: Unexpected EOF in archive
Python: unexpected end of data
docker context import: accepted
END

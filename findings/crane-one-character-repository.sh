#!/usr/bin/env bash
# The OCI distribution specification allows a repository name of one character. crane 0.21.6 rejects such a reference
# before it contacts the registry, although it accepts the same character below a namespace.
#
# Nothing listens on the port, so a valid reference ends in a connection error.
#
# Seen on 2027-01-02 with the package of conda-forge:
#   b: could not parse reference
#   bb: connection refused
#   a/b: connection refused
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
micromamba create --yes --quiet --prefix "$directory/env" --channel conda-forge crane=0.21.6 >/dev/null
for name in b bb a/b; do
    output=$(env/bin/crane digest "127.0.0.1:1/$name:1" 2>&1 || true)
    echo "$name: $(grep -oE 'could not parse reference|connection refused' <<<"$output" | tail -n 1)"
done | tee seen
diff seen - <<'EXPECTED'
b: could not parse reference
bb: connection refused
a/b: connection refused
EXPECTED

#!/usr/bin/env bash
# criu 3.17.1 of Debian 12 can't even check itself on a kernel that gives each process a mapping `[vvar_vclock]`.
#
# That mapping lies between `[vvar]` and `[vdso]` (seen on Linux 6.18). One would expect that a newer kernel under an older
# distribution does no harm, as with most programs, or that `criu check` lists what is missing. Instead it fails while it
# looks at its own vDSO, before any check. A container of Debian 12 on a new host meets this. criu 4.2.1 works there.
#
# Seen on 2026-12-26, the first line that criu prints:
#   Error (criu/vdso.c:381): vdso: Unexpected rt vDSO area bounds
set -euo pipefail
grep --quiet '\[vvar_vclock\]' /proc/self/maps || { echo "this kernel has no [vvar_vclock]"; exit 1; }
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
apt-get download --quiet criu=3.17.1-2+deb12u2 libbsd0 libgnutls30 libnet1 libnftables1 libnl-3-200 libprotobuf-c1 >/dev/null 2>&1
for package in *.deb; do dpkg --extract "$package" tree; done
# criu keeps what it has learnt of the kernel in /run.
if said=$(unshare --mount sh -c 'mount -t tmpfs none /run &&
    LD_LIBRARY_PATH=tree/usr/lib/x86_64-linux-gnu:tree/lib/x86_64-linux-gnu tree/usr/sbin/criu check' 2>&1); then
    echo "criu check has passed"
    exit 1
fi
echo "$said"
grep --quiet 'Unexpected rt vDSO area bounds' <<<"$said"

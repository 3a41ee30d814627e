#!/usr/bin/env bash
# crun refuses a bundle whose `ociVersion` is 1.2.0, even if it uses nothing that 1.0 lacks, and the message
# does not name the field. The runtime specification follows SemVer, and runc of the same age starts the same bundle.
# An engine that writes the current version cannot use this crun at all. Needs root.
#
# Seen on 2027-01-02 with Debian 12's crun 1.8.1 and runc 1.1.5:
#   crun 1.0.2: started
#   crun 1.1.0: started
#   crun 1.2.0: unknown version specified
#   runc 1.2.0: started
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
apt-get download -qq -o APT::Sandbox::User=root 'crun=1.8.1-1+deb12u1' 'runc=1.1.5+ds1-1+deb12u1' \
    'libyajl2=2.1.0-3+deb12u2' 'busybox-static=1:1.35.0-4+deb12u1+b1'
for package in *.deb; do dpkg -x "$package" .; done
export LD_LIBRARY_PATH=$directory/usr/lib/x86_64-linux-gnu
mkdir -p rootfs/dev
cp bin/busybox rootfs

try() {
    cat >config.json <<END
{"ociVersion": "$2", "root": {"path": "rootfs"},
 "process": {"cwd": "/", "user": {"uid": 0, "gid": 0}, "args": ["/busybox", "echo", "started"]},
 "mounts": [{"destination": "/proc", "type": "proc", "source": "proc"}],
 "linux": {"namespaces": [{"type": "mount"}, {"type": "pid"}]}}
END
    local program=(usr/sbin/runc)
    [ "$1" = runc ] || program=(usr/bin/crun --cgroup-manager=disabled)
    # crun does not support the hybrid cgroup layout, so hide its v2 hierarchy.
    echo "$1 $2: $(unshare --mount sh -c 'umount /sys/fs/cgroup/unified 2>/dev/null; exec "$@"' sh \
        "${program[@]}" --root "$directory/state" run "finding-$$" 2>&1 | sed 's/^[0-9T:.-]*Z: //')"
}
{ try crun 1.0.2; try crun 1.1.0; try crun 1.2.0; try runc 1.2.0; } | tee seen
diff seen - <<'END'
crun 1.0.2: started
crun 1.1.0: started
crun 1.2.0: unknown version specified
runc 1.2.0: started
END

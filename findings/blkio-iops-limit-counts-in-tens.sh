#!/usr/bin/env bash
# In Linux 6.18, a cgroup's limit of disk operations gives one writer another rate than its number says.
#
# The kernel works out the allowance for a tenth of a second, in whole operations. A writer that waits for each operation gets the limit
# rounded down to a multiple of 10. Just below 10 it gets more than the limit. Needs root, a loop device and the blkio controller of cgroup v1.
#
# Seen on 2026-12-28 with the dd of BusyBox 1.35:
#   limit 5: 5 operations a second
#   limit 8: 13 operations a second
#   limit 10: 10 operations a second
#   limit 19: 10 operations a second
#   limit 20: 20 operations a second
#   limit 29: 20 operations a second
set -euo pipefail
folder=$(mktemp -d)
group=/sys/fs/cgroup/blkio/finding-iops-$$
disk=
trap 'rmdir "$group"; [ -z "$disk" ] || losetup -d "$disk"; rm -rf "$folder"' EXIT
mkdir "$group"
cd "$folder"
apt-get download -qq busybox-static=1:1.35.0-4+deb12u1+b1 2>/dev/null
dpkg -x ./*.deb .
truncate -s 16M disk
disk=$(losetup --find --show disk)
# Each line: the limit, and the rate that is expected.
while read -r limit expected; do
    echo "$(cat "/sys/block/${disk#/dev/}/dev") $limit" >"$group/blkio.throttle.write_iops_device"
    begin=$(date +%s%N)
    (echo "$BASHPID" >"$group/cgroup.procs" && exec bin/busybox dd if=/dev/zero of="$disk" bs=4k count=$((expected * 5)) oflag=direct status=none)
    rate=$(((expected * 5 * 10 ** 10 / ($(date +%s%N) - begin) + 5) / 10))
    echo "limit $limit: $rate operations a second"
    ((rate >= expected - 1 && rate <= expected + 1))
done <<'CASES'
5 5
8 13
10 10
19 10
20 20
29 20
CASES

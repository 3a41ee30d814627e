#!/usr/bin/env bash
# `losetup --find --show --nooverlap` looks like a lookup when the file already has a loop device, but it clears that
# device's autoclear flag. The device then outlives its last mount, and keeps the space of a deleted image in use.
# losetup(8) does not mention this. Needs root and loop devices.
#
# Seen on 2027-01-02 with Debian 12's util-linux 2.38.1:
#   autoclear before: 1
#   autoclear after: 0
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
apt-get download -qq -o APT::Sandbox::User=root 'mount=2.38.1-5+deb12u4'
dpkg -x mount*.deb .
export PATH=$directory/sbin:$directory/usr/sbin:$PATH

truncate --size 1M image
device=$(losetup --find --show image)
# Detaching a device that is open only sets the flag.
exec 3<"$device"
losetup --detach "$device"
flag() { losetup --noheadings --raw --output AUTOCLEAR "$device"; }
{
    echo "autoclear before: $(flag)"
    losetup --find --show --nooverlap image >/dev/null
    echo "autoclear after: $(flag)"
} | tee seen
losetup --detach "$device"
diff seen - <<'END'
autoclear before: 1
autoclear after: 0
END

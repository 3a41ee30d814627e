#!/bin/busybox sh
# First process of a guest. It moves from the initramfs, on which pivot_root(2) fails, to a tmpfs or to the disk.
/bin/busybox mkdir -p /root /dev
if [ "$guest_root" = disk ]; then
    for module in /modules/*; do /bin/busybox insmod "$module"; done
    /bin/busybox mount -t devtmpfs dev /dev
    /bin/busybox mount -t ext4 /dev/vda /root
    /bin/busybox umount /dev
else
    /bin/busybox mount -t tmpfs -o mode=755 root /root
fi
for directory in /*; do
    case $directory in
    /root | /init | /dev) ;;
    *) /bin/busybox cp -a "$directory" /root/ ;;
    esac
done
/bin/busybox mkdir -p /root/dev
exec /bin/busybox switch_root /root "${guest_first:-/sbin-init}"

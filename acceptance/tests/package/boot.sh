# Boots the Debian tree $1. This is the first process of new namespaces, and becomes systemd.
# What belongs to the kernel as a whole is read-only or absent, so that systemd leaves the host alone.
set -eu
mount --bind "$1" "$1"
cd "$1"
mount -t proc proc proc
for part in fs kernel vm; do
    mount --bind -o ro "proc/sys/$part" "proc/sys/$part"
done
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs dev
for device in null zero full random urandom tty; do
    cp -a "/dev/$device" dev/
done
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=0666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
pivot_root . mnt
umount --lazy /mnt
mount --make-rshared /
exec env -i container=gantry-test /lib/systemd/systemd \
    systemd.mask=systemd-modules-load.service systemd.mask=systemd-sysctl.service systemd.mask=timers.target

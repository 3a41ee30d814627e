#!/bin/busybox sh
# Runs every test program and prints how many failed. The host looks for this in the last line.
# busybox adds only commands that Debian's packages lack.
/bin/busybox --install -s /bin 2> /dev/null
export PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/tmp RUST_BACKTRACE=0
export GANTRY_RUNTIME=/bin/gantry-runtime GANTRY_OCI_PROBE=/bin/oci-probe
failed=0
prepare() {
    mkdir -p /proc /sys /dev /tmp /run /etc /root
    chmod 1777 /tmp
    mount -t proc proc /proc
    mount -t sysfs sys /sys
    mount -t devtmpfs dev /dev
    mkdir -p /dev/pts /dev/shm /dev/mqueue
    mount -t devpts -o gid=5,mode=620,ptmxmode=666 pts /dev/pts
    mount -t tmpfs shm /dev/shm
    mount -t mqueue mqueue /dev/mqueue
    mount -t tmpfs run /run
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    mount -t securityfs security /sys/kernel/security
    ip link set lo up
    hostname guest
    [ -e /etc/hostname ] || echo guest > /etc/hostname
    [ -e /etc/hosts ] || echo "127.0.0.1 localhost" > /etc/hosts
    [ -e /etc/passwd ] || echo "root:x:0:0:root:/:/bin/sh" > /etc/passwd
    [ -e /etc/group ] || echo "root:x:0:" > /etc/group
    if [ "$guest_root" != disk ]; then
        for module in /modules/*; do insmod "$module" || failed=$((failed + 1)); done
        # The path at which util-linux installs it.
        mkdir -p /usr/bin && ln -sf /bin/busybox /usr/bin/unshare
    fi
    if [ -e /policy ]; then
        mount -t selinuxfs selinuxfs /sys/fs/selinux
        # The kernel accepts the policy only in a single write.
        dd if=/policy of=/sys/fs/selinux/load bs=1M 2> /dev/null || failed=$((failed + 1))
        echo 1 > /sys/fs/selinux/enforce
    fi
    if [ -d /sys/kernel/security/apparmor ]; then
        for profile in /apparmor/*; do
            cat "$profile" > /sys/kernel/security/apparmor/.replace || failed=$((failed + 1))
        done
    fi
}
# If systemd is the first process, it has done this already.
[ $$ = 1 ] && prepare
skip=""
while read -r name || [ -n "$name" ]; do [ -n "$name" ] && skip="$skip --skip $name"; done < /skipped
filter="$(cat /filter)"
for program in /tests/*; do
    echo "gantry-vm: ${program##*/}"
    case $program in
    */runtime) $program --test-threads 2 $skip $filter ;;
    # This suite needs ext4, because Linux supports id-mapped mounts of tmpfs only since 6.3.
    */oci) mkdir -p /disk && mount -t ext4 /dev/vda /disk && TMPDIR=/disk $program --test-threads 1 "oci::gantry::$filter" ;;
    *) $program $filter ;;
    esac || failed=$((failed + 1))
done
echo "gantry-vm: after $(cut -d ' ' -f 1 /proc/uptime) s"
echo "gantry-vm: failed programs: $failed"
poweroff -f

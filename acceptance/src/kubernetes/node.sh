# Runs a Kubernetes node in its own namespaces and cgroups until standard input is closed.
# Usage: node.sh STEP DIRECTORY CGROUP [ARGUMENT...]
set -eu
step=$1 directory=$2 cgroup=$3
shift 3
# Each line is a mount point and its options. The unified hierarchy is left out, because crun rejects hybrid cgroups.
hierarchies=$(awk '$3 == "cgroup" { print $2, $4 }' /proc/mounts)
mounts=$(echo "$hierarchies" | cut -d ' ' -f 1)

case $step in
run)
    remove_cgroups() {
        for mount in $mounts; do
            find "$mount/$cgroup" -depth -type d -delete
        done
    }
    trap remove_cgroups EXIT
    for mount in $mounts; do
        mkdir "$mount/$cgroup"
        for file in cpuset.cpus cpuset.mems; do
            if [ -e "$mount/$file" ]; then cat "$mount/$file" >"$mount/$cgroup/$file"; fi
        done
    done
    sh "$0" join "$directory" "$cgroup" \
        unshare --net --mount --pid --cgroup --uts --ipc --fork --kill-child --propagation private \
        sh "$0" init "$directory" "$cgroup" "$@"
    ;;
join)
    for mount in $mounts; do echo 0 >"$mount/$cgroup/tasks"; done
    exec "$@"
    ;;
init)
    cd "$directory"
    # Until /proc is replaced, it shows the host's process IDs.
    read -r pid _ </proc/self/stat
    mount -t proc proc /proc
    # Mounted again in the cgroup namespace, each hierarchy starts at the node's cgroup.
    umount --lazy /sys
    mount -t sysfs sysfs /sys
    mount -t tmpfs -o mode=755 cgroup /sys/fs/cgroup
    echo "$hierarchies" | while read -r mount options; do
        mkdir "$mount"
        mount -t cgroup -o "$options" cgroup "$mount"
    done

    # cAdvisor's endpoint has a fixed path below /var/run.
    [ /var/run -ef /run ]
    mount -t tmpfs -o mode=755 run /run
    mount -t tmpfs -o mode=755 opt /opt
    mount -t tmpfs shm /dev/shm
    mkdir lib log etc etc-work sysctls manifests shared
    chmod 777 shared
    mount --bind lib /var/lib
    mount --bind log /var/log
    mount -t overlay -o lowerdir=/etc,upperdir=etc,workdir=etc-work etc /etc
    mkdir -p /etc/cni/net.d /opt/cni/bin /run/proc
    # Podman has a network here.
    mount -t tmpfs cni /etc/cni/net.d

    # The kubelet writes these sysctls, which apply to the whole machine.
    for sysctl in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops \
        kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
        echo 0 >"sysctls/${sysctl##*/}"
        mount --bind "sysctls/${sysctl##*/}" "/proc/sys/$sysctl"
    done
    # A user namespace may mount /proc only if another instance is fully visible.
    mount -t proc proc /run/proc
    mount --make-rshared /

    ip link set lo up
    echo 1 >/proc/sys/net/ipv4/ip_forward
    echo "$pid" >pid.new
    mv pid.new pid
    exec "$1" init -- cat
    ;;
esac

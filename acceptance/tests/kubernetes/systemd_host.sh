# Runs systemd.sh in new namespaces and cgroups, with the host's systemd as PID 1 and the packaged units.
# Usage: systemd_host.sh run EMPTY_DIRECTORY GANTRY_DIRECTORY KUBELET_DIRECTORY
set -eu
step=$1 directory=$2 gantry=$3 kubelet=$4
here=$(dirname "$(realpath "$0")") cgroup=${directory##*/}
# Each line is a mount point, its type and its options.
hierarchies=$(awk '$3 ~ /^cgroup2?$/ { print $2, $3, $4 }' /proc/mounts)
mounts=$(echo "$hierarchies" | cut -d ' ' -f 1)
cd "$directory"

case $step in
run)
    remove_cgroups() {
        for mount in $mounts; do find "$mount/$cgroup" -depth -type d -delete; done
    }
    trap remove_cgroups EXIT
    trap 'exit 1' HUP INT TERM
    for mount in $mounts; do
        mkdir "$mount/$cgroup"
        for file in cpuset.cpus cpuset.mems; do
            if [ -e "$mount/$file" ]; then cat "$mount/$file" >"$mount/$cgroup/$file"; fi
        done
    done
    unshare --net --mount --pid --uts --ipc --fork --kill-child --propagation private \
        sh "$here/systemd_host.sh" join "$directory" "$gantry" "$kubelet" &
    host=$!
    trap 'pkill -KILL --parent $host || true; wait; remove_cgroups' EXIT
    while [ ! -s result ] && kill -0 $host; do sleep 1; done
    cat test.log || cat console
    [ "$(cat result)" = success ]
    ;;
join)
    for mount in $mounts; do echo 0 >"$mount/$cgroup/cgroup.procs"; done
    exec unshare --cgroup sh "$here/systemd_host.sh" boot "$directory" "$gantry" "$kubelet"
    ;;
boot)
    mount -t proc proc /proc
    umount --lazy /sys
    mount -t sysfs -o ro sysfs /sys
    mount -t tmpfs -o mode=755 cgroup /sys/fs/cgroup
    echo "$hierarchies" | while read -r mount type options; do
        mkdir "$mount"
        mount -t "$type" -o "$options" cgroup "$mount"
    done

    # Neither systemd nor the kubelet may change the sysctls of the whole machine.
    for part in fs kernel vm; do mount --bind -o ro "/proc/sys/$part" "/proc/sys/$part"; done
    for sysctl in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops \
        kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
        echo 0 >"${sysctl##*/}"
        mount --bind "${sysctl##*/}" "/proc/sys/$sysctl"
    done

    mkdir dev lib log units
    mount -t tmpfs -o mode=755 dev dev
    for device in null zero full random urandom tty kmsg; do cp -a "/dev/$device" dev; done
    mkdir dev/pts dev/shm
    ln -s pts/ptmx dev/ptmx
    touch console dev/console
    mount --bind console dev/console
    mount --rbind dev /dev
    mount -t devpts -o newinstance,ptmxmode=0666 devpts /dev/pts
    mount -t tmpfs -o mode=755 run /run
    mount --bind lib /var/lib
    mount --bind log /var/log
    for path in /etc /usr/bin; do
        mkdir -p "upper$path" "work$path"
        mount -t overlay -o "lowerdir=$path,upperdir=upper$path,workdir=work$path" overlay "$path"
    done
    ln -sf "$gantry/gantry" "$gantry/gantry-runtime" "$kubelet/kubelet" /usr/bin
    getent group docker >/dev/null || groupadd --system docker
    mount --make-rshared /

    # systemd sees only these units. The host's would act on its files, such as those in /tmp.
    cp "$here"/../../../packaging/systemd/gantry* /lib/systemd/system/dbus.service /lib/systemd/system/dbus.socket units
    for target in sysinit basic; do printf '[Unit]\nDescription=%s\n' $target >units/$target.target; done
    for unit in test gantry gantry-containers; do
        mkdir units/$unit.service.d
        printf '[Service]\nStandardOutput=append:%s\n' "$directory/test.log" >units/$unit.service.d/log.conf
    done
    cat >units/test.service <<END
[Unit]
Requires=dbus.service
After=dbus.service
[Service]
Type=oneshot
TimeoutStartSec=15min
ExecStart=/bin/sh $here/systemd.sh
ExecStopPost=/bin/sh -c 'echo \$\$SERVICE_RESULT >$directory/result'
END
    runtime_units=/run/systemd/system.control:/run/systemd/transient
    exec env -i container=gantry-test SYSTEMD_UNIT_PATH="$directory/units:$runtime_units" \
        SYSTEMD_GENERATOR_PATH=/run/none SYSTEMD_ENVIRONMENT_GENERATOR_PATH=/run/none \
        /lib/systemd/systemd --unit=test.service --log-target=console
    ;;
esac

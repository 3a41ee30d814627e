#!/bin/busybox sh
# Engine tests that need project quotas, AppArmor or SELinux, and pure cgroup v2.
# A check is a function that stops at its first failed command.
export GANTRY_RUNTIME=/usr/bin/gantry-runtime
mkdir -p /ext4 /xfs /image/bin /image/tmp
mount -t ext4 -o prjquota /dev/vda /ext4 && mount -t xfs -o prjquota /dev/vdb /xfs || exit 1
cp /bin/busybox /image/bin/
for name in sh cat dd sleep true mount id stat touch kill echo head; do ln -sf busybox /image/bin/$name; done
tar -C /image -cf /image.tar .

is() { [ "$1" = "$2" ] || { echo "  expected \"$2\", found \"$1\""; return 1; }; }
has() { case $1 in *"$2"*) ;; *) echo "  expected \"$2\" in \"$1\""; return 1 ;; esac; }
refused() { why=$1; shift; said=$("$@" 2>&1) && { echo "  succeeded: $*"; return 1; }; has "$said" "$why"; }
run() { gantry run --rm --network none "$@"; }
idle() { name=$1; shift; gantry run -d --name "$name" "$@" box sleep 1000 > /dev/null; }

# Starts a daemon with the given command and imports the test image.
daemon() {
    "$@" --host "$GANTRY_HOST" --log-level warn &
    echo $! > /daemon.pid
    until gantry version > /dev/null 2>&1; do kill -0 $!; sleep 0.2; done
    gantry import - box < /image.tar > /dev/null
}

quota() {
    daemon gantry daemon --data-root "$1/quota"
    idle small --storage-opt size=8M
    idle other --storage-opt size=8M --userns private
    for name in small other; do
        gantry exec $name dd if=/dev/zero of=/first bs=1M count=6 2> /dev/null
        refused "$2" gantry exec $name dd if=/dev/zero of=/tmp/second bs=1M count=6
    done
    gantry volume create -o size=8m small > /dev/null
    run -v small:/small box dd if=/dev/zero of=/small/first bs=1M count=6 2> /dev/null
    refused "$2" run -v small:/small box dd if=/dev/zero of=/small/second bs=1M count=6
    run box dd if=/dev/zero of=/free bs=1M count=20 2> /dev/null
}
a_quota_holds_on_ext4() { quota /ext4 "quota exceeded"; }
a_quota_holds_on_xfs() { quota /xfs "No space left"; }

a_service_of_a_compose_file_has_its_quota() {
    daemon gantry daemon --data-root /xfs/compose --default-addr 127.0.0.1
    echo 'services: {a: {image: box, command: sleep 1000, network_mode: none, storage_opt: {size: 8M}}}' > /compose.yaml
    gantry up -d -p small -f /compose.yaml
    refused "No space left" gantry exec "$(gantry ps -q)" dd if=/dev/zero of=/first bs=1M count=12
    gantry down -t 0 -p small -f /compose.yaml
}

apparmor_confines_containers_and_their_execs() {
    daemon gantry daemon --data-root /ext4/apparmor
    current=/proc/self/attr/current
    idle box --cap-add SYS_ADMIN --security-opt systempaths=unconfined
    is "$(gantry exec box cat /proc/1/attr/current $current)" "gantry-default (enforce)
gantry-default (enforce)"
    is "$(gantry inspect -f '{{.AppArmorProfile}}' box)" gantry-default
    refused "ermission denied" gantry exec box mount -t tmpfs x /tmp
    refused "Permission denied" gantry exec box sh -c 'echo 1 > /proc/sys/vm/drop_caches'
    refused "Permission denied" gantry exec box sh -c 'echo x > /proc/sys/kernel/core_pattern'
    gantry exec box sh -c 'echo 4096 > /proc/sys/kernel/shmmni; sleep 9 & kill $!'
    run --cap-add SYS_ADMIN --security-opt apparmor=unconfined box mount -t tmpfs x /tmp
    is "$(run --privileged box cat $current)" unconfined
    is "$(run --security-opt apparmor=gty-strict box cat $current)" "gty-strict (enforce)"
    refused "no such profile" run --security-opt apparmor=other box true
    gantry rm -f box > /dev/null
    echo -n gantry-default > /sys/kernel/security/apparmor/.remove
    is "$(run --userns private box cat $current)" "gantry-default (enforce)"
}

a_user_with_a_delegated_cgroup_has_limits() {
    echo tenant:x:1000:1000::/ext4/home:/bin/sh >> /etc/passwd
    echo tenant:200000:65536 | tee /etc/subuid > /etc/subgid
    group=/sys/fs/cgroup/tenant
    echo +memory +pids > /sys/fs/cgroup/cgroup.subtree_control
    mkdir -p /ext4/home /run/user/1000 $group/login
    chown -R 1000:1000 /ext4/home /run/user/1000 $group
    export GANTRY_HOST=unix:///run/user/1000/gantry.sock
    enter="echo 0 > $group/login/cgroup.procs; echo 200 > /proc/self/oom_score_adj"
    daemon sh -c "$enter; exec su tenant -c \"exec gantry daemon \$*\"" sh
    idle box --memory 32m --pids-limit 20
    is "$(gantry exec box cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/pids.max)" "33554432
20"
    has "$(gantry top box)" "sleep 1000"
    gantry pause box > /dev/null
    gantry unpause box > /dev/null
}

a_privileged_container_has_its_own_cgroup_namespace() {
    daemon gantry daemon --data-root /ext4/privileged
    idle box --privileged
    is "$(gantry exec box cat /proc/1/cgroup)" 0::/
    is "$(gantry inspect -f '{{.HostConfig.CgroupnsMode}}' box)" private
    has "$(run --privileged --cgroupns host box cat /proc/1/cgroup)" 0::/gantry/
}

a_daemon_in_a_privileged_container_runs_containers_with_limits() {
    daemon gantry daemon --data-root /ext4/outer
    gantry run -d --name outer --privileged --network none -v /var/lib/gantry \
        -v /usr:/usr:ro -v /lib:/lib:ro -v /lib64:/lib64:ro box /usr/bin/gantry daemon > /dev/null
    inner() { gantry exec -i outer /usr/bin/gantry "$@"; }
    soon inner version
    inner import - box < /image.tar > /dev/null
    is "$(inner run --rm --network none --memory 32m box cat /sys/fs/cgroup/memory.max < /dev/null)" 33554432
}

# Repeats a command until it succeeds.
soon() { for _ in $(seq 300); do "$@" > /dev/null 2>&1 && return; sleep 0.3; done; "$@"; }
hit() { gantry fault report "$1" | grep "injected into .*: $2"; }
# Prints the minimum of three round-trip times to an address, in whole milliseconds.
trip() { ping -c 3 -i 0.4 "$1" | sed -n 's|.* = \([0-9]*\).*|\1|p'; }

latency_uses_netem_and_else_the_queue() {
    daemon gantry daemon --data-root /ext4/faults
    idle box
    address=$(gantry inspect -f '{{.NetworkSettings.Networks.bridge.IPAddress}}' box)
    gantry fault create first --target container=box --latency 200ms --for 10m > /dev/null
    soon hit first "latency 200ms, by netem"
    is $(($(trip "$address") / 20)) 10
    gantry fault create second --target container=box --latency 100ms --for 10m > /dev/null
    soon hit second "latency 100ms, by a netfilter queue"
    is $(($(trip "$address") / 30)) 10
    gantry fault stop second > /dev/null
    kill -9 $(ps | awk '/gantry [i]njector/ { print $1 }')
    soon sh -c "gantry fault report first | grep 'injector was killed'"
    is $(($(trip "$address") / 20)) 0
}

a_class_reaches_cgroup_v2() {
    daemon gantry daemon --data-root /ext4/classes
    gantry qos-class create own --memory-protection 16m --disk-rate 1m --cpu-shares 4096 > /dev/null
    gantry service create -d --name own --no-resolve-image --label gantry.class=own box sleep 1000 > /dev/null
    soon sh -c 'gantry ps | grep own'
    group=/sys/fs/cgroup/gantry/$(gantry ps -q --no-trunc)
    is "$(cat $group/memory.low /sys/fs/cgroup/gantry/memory.low | uniq)" 16777216
    has "$(cat $group/io.max)" "rbps=1048576 wbps=1048576"
    is $(($(cat $group/cpu.weight) / 200)) 1
    gantry qos-class update own --disk-latency 5ms > /dev/null 2>&1
    if [ -e $group/io.latency ]; then
        soon sh -c 'cat /sys/fs/cgroup/gantry/*/io.latency | grep target=5000'
    else
        echo "  this kernel has no io.latency"
        soon sh -c 'gantry service ps --no-trunc own | grep io.latency'
    fi
    gantry service rm own > /dev/null
}

a_vlan_comes_and_goes_with_its_networks() {
    daemon gantry daemon --data-root /ext4/vlan
    for n in 1 2; do gantry network create -d macvlan --subnet 198.51.$n.0/24 -o parent=gantry0.7 lan$n > /dev/null; done
    has "$(cat /proc/net/vlan/config)" "| 7  | gantry0"
    has "$(gantry run --rm --network lan2 box cat /proc/net/dev)" eth0
    gantry network rm lan1 > /dev/null
    test -e /sys/class/net/gantry0.7
    gantry network rm lan2 > /dev/null
    test ! -e /sys/class/net/gantry0.7
}

selinux_keeps_containers_from_each_others_files() {
    mkdir -p /etc/selinux/targeted/contexts /ext4/own /ext4/both
    printf 'process = "system_u:system_r:gty_t:s0"\nfile = "system_u:object_r:plain_t:s0"\n' > /etc/selinux/targeted/contexts/lxc_contexts
    echo mine | tee /ext4/own/file > /ext4/both/file
    daemon gantry daemon --data-root /ext4/selinux --selinux-enabled
    label() { "$@" cat /proc/self/attr/current | tr -d '\0'; }
    idle box -v /ext4/own:/own:Z -v /ext4/both:/both:Z -v data:/data
    own=$(gantry inspect -f '{{.ProcessLabel}}' box)
    has "$own" system_u:system_r:gty_t:s0:c
    is "$(label gantry exec box)" "$own"
    has "$(gantry exec box head -1 /proc/mounts)" "plain_t:${own#*gty_t:}"
    is "$(gantry exec box sh -c 'cat /etc/hosts /own/file > /data/file; cat /own/file')" mine
    refused "Permission denied" run -v /ext4/own:/own box cat /own/file
    is "$(run -v /ext4/own:/own --security-opt "label=level:${own#*gty_t:}" box cat /own/file)" mine
    is "$(run -v /ext4/both:/both:z box cat /both/file)" mine
    has "$(run -v data:/data box cat /data/file)" mine
    is "$(label run --pid container:box box)" "$own"
    has "$(label run --security-opt label=disable box)" host_t
    refused "it is a protected system path" run -v /etc:/host:z box true
}

case $0 in
*classes) checks="latency_uses_netem_and_else_the_queue a_class_reaches_cgroup_v2 a_vlan_comes_and_goes_with_its_networks" ;;
*selinux) checks=selinux_keeps_containers_from_each_others_files ;;
*) checks="a_quota_holds_on_ext4 a_quota_holds_on_xfs a_service_of_a_compose_file_has_its_quota apparmor_confines_containers_and_their_execs a_user_with_a_delegated_cgroup_has_limits
    a_privileged_container_has_its_own_cgroup_namespace a_daemon_in_a_privileged_container_runs_containers_with_limits" ;;
esac
failed=0
for check in $checks; do
    (
        export GANTRY_HOST=unix:///run/gantry.sock
        trap 'gantry rm -f $(gantry ps -aq) > /dev/null 2>&1 || true; kill $(cat /daemon.pid); wait' EXIT
        set -e
        $check
    )
    if [ $? = 0 ]; then echo "test $check ... ok"; else echo "test $check ... FAILED"; failed=1; fi
done
exit $failed

#!/usr/bin/env bash
# An etcd 3.5.16 member stays without a leader long after a partition has healed, although `--raft-read-timeout` and
# `--raft-write-timeout` default to 5 seconds.
#
# The peer streams are not timed out, so they resume only at TCP's next retransmission, whose delay doubles. That needs
# a network that drops packets silently, as routed and overlay networks do. With `net.ipv4.tcp_retries2=5` the kernel
# ends the streams, and the member is back at once.
#
# Seen on 2027-01-08 with Debian 13's package, after a partition of 30 seconds:
#   tcp_retries2=15: late (more than 10 seconds)
#   tcp_retries2=5: at once
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
unshare --mount mmdebstrap --quiet --variant=minbase --include=etcd-server=3.5.16-4 trixie "$directory/root"

cat >"$directory/probe" <<'END'
mount -t tmpfs run /run
ip link add switch up type bridge
for n in 1 2 3; do
    ip netns add host$n
    ip link add port$n up master switch type veth peer name eth0 address 02:00:00:00:00:0$n netns host$n
    ip netns exec host$n sh -ec "ip link set lo up; ip link set eth0 up; ip address add 10.0.0.$n/24 dev eth0
        echo $2 > /proc/sys/net/ipv4/tcp_retries2"
    # A failed ARP request would reset the backoff.
    for peer in 1 2 3; do ip -n host$n neighbour add 10.0.0.$peer lladdr 02:00:00:00:00:0$peer dev eth0; done
done
for n in 1 2 3; do
    ip netns exec host$n chroot "$1" etcd --name $n --data-dir /data-$2-$n \
        --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 \
        --listen-peer-urls http://10.0.0.$n:2380 --initial-advertise-peer-urls http://10.0.0.$n:2380 \
        --initial-cluster 1=http://10.0.0.1:2380,2=http://10.0.0.2:2380,3=http://10.0.0.3:2380 2> /dev/null &
done
await() { until ip netns exec host$1 curl --noproxy '*' -fsm 1 -o /dev/null 127.0.0.1:2379/health; do sleep 0.2; done; }
for n in 1 2 3; do await $n; done
sleep 3
ip link set port2 nomaster
sleep 30
ip link set port2 master switch
SECONDS=0
await 2
[ $SECONDS -gt 10 ] && echo "tcp_retries2=$2: late (more than 10 seconds)" || echo "tcp_retries2=$2: at once"
END
for retries in 15 5; do
    timeout -s KILL 200 unshare --net --pid --mount --kill-child bash -e "$directory/probe" "$directory/root" $retries
done | tee "$directory/seen"
diff "$directory/seen" - <<'END'
tcp_retries2=15: late (more than 10 seconds)
tcp_retries2=5: at once
END

#!/usr/bin/env bash
# RabbitMQ 4.0.5 does not sync its file of feature flags, although it syncs the other small files that describe a node.
#
# It writes those to a temporary file, syncs that and renames it. The feature flags are written in place, so they are
# not durable until the kernel writes them back, long after the node has begun to confirm messages.
#
# Seen on 2027-01-10 with Debian 13's package, from the first start until the node accepts clients:
#   cluster_nodes.config: synced
#   node-type.txt: synced
#   feature_flags: not synced
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
unshare --mount mmdebstrap --quiet --variant=minbase --include=rabbitmq-server=4.0.5-6+deb13u2,strace trixie \
    "$directory/root"

cat >"$directory/root/probe" <<'END'
export LANG=C.UTF-8 HOME=/root RABBITMQ_NODENAME=rabbit@localhost RABBITMQ_MNESIA_BASE=/data RABBITMQ_LOGS=-
mkdir /data
strace -f --seccomp-bpf -y -e trace=fsync,fdatasync -o /trace /usr/lib/rabbitmq/bin/rabbitmq-server > /dev/null &
until (exec 3<> /dev/tcp/127.0.0.1/5672) 2> /dev/null; do sleep 0.5; done
for name in cluster_nodes.config node-type.txt feature_flags; do
    [[ $(find /data -name "*$name" -size +0) ]]
    if grep -q "$name" /trace; then echo "$name: synced"; else echo "$name: not synced"; fi
done
END
seen=$(timeout 300 unshare --mount --net --pid --kill-child sh -ec \
    'ip link set lo up; mount -t proc proc "$0/proc"; exec chroot "$0" bash -e /probe' "$directory/root")
echo "$seen"
[[ $seen == $'cluster_nodes.config: synced\nnode-type.txt: synced\nfeature_flags: not synced' ]]

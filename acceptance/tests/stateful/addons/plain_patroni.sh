#!/bin/sh
# Runs the PostgreSQL add-on without Gantry: three hosts with etcd and Patroni, and a client, on a bridge.
# Start it as the first process of new namespaces, in a directory with postgres.tar, etcd.tar and client.tar.
# Its arguments are the directory of the templates, and more variables for the members.
# `sh enter NAME COMMAND` then runs a command on a host, whose port on the bridge has the host's name.
set -eu

templates=$1; shift
echo "$*" > variables
cat > enter << 'END'
name=$1 role=${1%-*}; shift
exec nsenter --net=/run/netns/$(echo $name | sed s/etcd/postgres/) \
    chroot --userspec $(echo $role | sed s/client/root/) $name env -i \
    PATH=/usr/lib/postgresql/17/bin:/usr/local/bin:/usr/bin LANG=C.UTF-8 HOME=/tmp PGCONNECT_TIMEOUT=10 \
    PG_MAJOR=17 HA=true BACKUP_DAYS=7 GANTRY_MEMBER_INDEX=${name#*-} $(cat variables) \
    $([ $role != postgres ] || echo PASSWORD1=app PASSWORD2=app INTERNAL_PASSWORD=internal) URL=postgresql://app:app@ \
    GANTRY_MEMBER=$name GANTRY_MEMBER_ADDRESS=10.0.0.${name#*-} GANTRY_MEMBERS=$role-1,$role-2,$role-3 \
    GANTRY_START_REASON=bootstrap "$@"
END

mount -t tmpfs run /run
ip link add switch up type bridge
number=0
for host in postgres-1 postgres-2 postgres-3 client; do
    number=$((number + 1))
    ip netns add $host
    ip link add $host up master switch type veth peer name eth0 netns $host
    ip netns exec $host sh -ec "ip link set lo up; ip link set eth0 up; ip address add 10.0.0.$number/24 dev eth0
        cd /proc/sys/net/ipv4; echo 10 > tcp_keepalive_time; echo 5 > tcp_keepalive_intvl; echo 3 > tcp_keepalive_probes
        echo 5 > tcp_retries2"
done

for role in postgres etcd client; do
    mkdir $role.root
    tar --extract --numeric-owner --file $role.tar --directory $role.root --exclude './dev/*'
    printf '127.0.0.1 localhost\n' > $role.root/etc/hosts
    for n in 1 2 3; do echo "10.0.0.$n postgres-$n etcd-$n"; done >> $role.root/etc/hosts
done
for role in postgres etcd; do install "$templates/$role/member" $role.root/usr/local/bin/member; done
install -D --target-directory postgres.root/usr/local/lib/member "$templates"/postgres/*.py
for name in postgres-1 postgres-2 postgres-3 etcd-1 etcd-2 etcd-3 client; do
    mkdir $name
    mount --bind ${name%-*}.root $name
    mount --rbind /dev $name/dev
    mount -t tmpfs shm $name/dev/shm
    mount -t proc proc $name/proc
    for path in data tmp run/postgresql; do
        mkdir -p $name/$path $name.files/$path
        chmod 1777 $name.files/$path
        mount --bind $name.files/$path $name/$path
    done
done
sync -f .

for n in 1 2 3; do
    sh enter etcd-$n member run > etcd-$n.log 2>&1 &
    sh enter postgres-$n member run > postgres-$n.log 2>&1 &
done
wait

#!/usr/bin/env bash
# With etcd's v3 API, Patroni 3.0.2 (the version in Debian 12) takes the leader key away from another member.
#
# A primary that is paused for longer than its TTL, between reading the cluster and renewing its key, gets a new lease
# and writes the key without comparing its value. The member that was promoted in the meantime then follows the old
# primary, and loses the commits that it has acknowledged, even with synchronous_mode_strict. Patroni 4.0.6 compares
# the value. This script drives Patroni's etcd client without PostgreSQL, and revokes the lease instead of waiting.
#
# Seen on 2027-01-02 with Debian 12's etcd 3.4.23:
#   3.0.2: old primary renewed: True, leader: old
#   4.0.6: old primary renewed: False, leader: new
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
apt-get download -qq -o APT::Sandbox::User=root 'etcd-server=3.4.23-4+b4'
dpkg -x etcd-server*.deb .
for version in 3.0.2 4.0.6; do
    pip install --quiet --disable-pip-version-check --root-user-action ignore --target "$version" \
        "patroni[etcd3]==$version" python-etcd==0.4.5 python-dateutil==2.9.0.post0 urllib3==2.2.3 dnspython==2.6.1 \
        psycopg2-binary==2.9.10
done

cat >probe.py <<'END'
import sys, urllib.request
from patroni.dcs import get_dcs

version = sys.argv[1]
def member(name):
    return get_dcs({"scope": version, "name": name, "ttl": 30, "retry_timeout": 10, "loop_wait": 2,
                    "etcd3": {"host": "127.0.0.1:2379"}})

old, new = member("old"), member("new")
assert old.attempt_to_acquire_leader()
while not (seen := old.get_cluster()).leader: pass
revoke = urllib.request.Request("http://127.0.0.1:2379/v3/lease/revoke", b'{"ID": "%s"}' % str(old._lease).encode())
urllib.request.urlopen(revoke).read()
assert new.attempt_to_acquire_leader()
renewed = old.update_leader(None) if version == "3.0.2" else old.update_leader(seen, None)
print(f"{version}: old primary renewed: {renewed}, leader: {member('observer').get_cluster().leader.name}")
END
unshare --net --pid --fork sh -ec '
    ip link set lo up
    usr/bin/etcd --data-dir data >etcd.log 2>&1 &
    until curl --fail --silent --output /dev/null http://127.0.0.1:2379/health; do sleep 0.2; done
    for version in 3.0.2 4.0.6; do PYTHONPATH=$version timeout 60 python3 probe.py $version; done' | tee seen
diff seen - <<'END'
3.0.2: old primary renewed: True, leader: old
4.0.6: old primary renewed: False, leader: new
END

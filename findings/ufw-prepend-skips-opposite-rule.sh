#!/usr/bin/env bash
# `ufw prepend allow X` succeeds without adding anything if the rule `deny X` exists.
#
# Prepending is the documented way to put a rule ahead of others. ufw takes the deny rule for a duplicate although its action
# differs, and the port stays closed. A plain `ufw allow X` replaces the deny rule instead. Needs root and iptables.
#
# Seen on 2027-01-01 with Debian 12's ufw 0.36.2:
#   prepend allow: Skipping inserting existing rule -> ufw deny 8080/tcp
#   allow: Rules updated -> ufw allow 8080/tcp
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
apt-get download -qq -o APT::Sandbox::User=root ufw=0.36.2-1
dpkg -x ufw_*.deb root
cp -a root/lib root/usr
cp root/usr/share/ufw/iptables/*.rules root/usr/share/ufw/ufw.conf root/etc/ufw
cat >try.sh <<'END'
for tree in usr etc; do
    mkdir $tree.upper $tree.work
    mount -t overlay overlay -o "lowerdir=root/$tree:/$tree,upperdir=$tree.upper,workdir=$tree.work" /$tree
done
mount -t tmpfs run /run
ufw deny 8080/tcp >/dev/null
for command in "prepend allow" allow; do
    said=$(ufw $command 8080/tcp)
    echo "$command: $(echo "$said" | head -1) -> $(ufw show added | tail -1)"
done
END
unshare --net --mount sh -e try.sh | tee seen
diff seen - <<'END'
prepend allow: Skipping inserting existing rule -> ufw deny 8080/tcp
allow: Rules updated -> ufw allow 8080/tcp
END

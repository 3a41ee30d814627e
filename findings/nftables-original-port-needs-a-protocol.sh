#!/usr/bin/env bash
# nftables 1.0.6 rejects a match on a connection's original port unless the rule also names a protocol.
#
# `ct original proto-dst 8080` is the usual way to match a port after destination NAT. The error does not mention the missing
# protocol, and it also occurs in JSON, where the port is a plain number. firewalld 2.5.2 generates the JSON form for a forward
# port when StrictForwardPorts is set, so `firewall-cmd --add-forward-port` fails with this libnftables. Needs root.
#
# Seen on 2027-01-01 with Debian 12's nftables 1.0.6:
#   text: Can't parse symbolic invalid expressions
#   JSON: Can't parse symbolic invalid expressions
#   with a protocol: accepted
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
apt-get download -qq -o APT::Sandbox::User=root nftables=1.0.6-2+deb12u2 libnftables1=1.0.6-2+deb12u2 libnftnl11=1.2.4-2
for package in *.deb; do dpkg -x "$package" .; done
LD_LIBRARY_PATH=$(echo "$directory"/usr/lib/*-linux-gnu)
export LD_LIBRARY_PATH PATH=$directory/usr/sbin:$PATH

try() {
    if unshare --net sh -c 'nft "add table inet t; add chain inet t c" && nft "$@"' sh "$@" 2>error; then
        echo accepted
    else
        sed -n 's/.*Error: //p' error
    fi
}
cat >rule.json <<'END'
{"nftables": [{"add": {"rule": {"family": "inet", "table": "t", "chain": "c", "expr": [
    {"match": {"left": {"ct": {"key": "proto-dst", "dir": "original"}}, "op": "==", "right": 8080}}, {"accept": null}]}}}]}
END
{
    echo "text: $(try add rule inet t c ct original proto-dst 8080 accept)"
    echo "JSON: $(try --json --file rule.json)"
    echo "with a protocol: $(try add rule inet t c meta l4proto tcp ct original proto-dst 8080 accept)"
} | tee seen
diff seen - <<'END'
text: Can't parse symbolic invalid expressions
JSON: Can't parse symbolic invalid expressions
with a protocol: accepted
END

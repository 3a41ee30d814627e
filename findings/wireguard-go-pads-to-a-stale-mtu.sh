#!/usr/bin/env bash
# wireguard-go keeps working when its device is moved to another network namespace, but no longer learns the device's MTU.
#
# WireGuard pads packets to a multiple of 16 bytes, but never beyond the MTU, so that a full packet still fits the outer
# link. After the move, wireguard-go computes the padding from the old MTU of 1420. With a device MTU of 1440 and an outer MTU
# of 1500, a full packet grows to 1512 bytes and is fragmented. Nothing is logged. Needs root, ip and /dev/net/tun.
#
# Seen on 2027-01-01 with Debian 12's wireguard-go 0.0.20220316 and wireguard-tools 1.0.20210914:
#   MTU set in the original namespace: 0 fragments
#   MTU set after the move: 2 fragments
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
apt-get download -qq -o APT::Sandbox::User=root 'wireguard-go=0.0.20220316-1+b4' 'wireguard-tools=1.0.20210914-1+b1'
for package in *.deb; do dpkg -x "$package" .; done
export PATH=$directory/usr/bin:$PATH

cat >measure.sh <<'END'
mount -t tmpfs run /run
ip link set lo mtu 1500 up
ip netns add sender; ip netns add receiver
umask 077; wg genkey >a; wg genkey >b
for name in a b; do wireguard-go wg$name >/dev/null 2>&1; done
wg set wga private-key a listen-port 5001 peer "$(wg pubkey <b)" endpoint 127.0.0.1:5002 allowed-ips 192.0.2.2
wg set wgb private-key b listen-port 5002 peer "$(wg pubkey <a)" allowed-ips 192.0.2.1
# wireguard-go reads the new MTU asynchronously.
if [ "$1" = before ]; then ip link set wga mtu 1440; sleep 2; fi
ip link set wga netns sender; ip -n sender address add 192.0.2.1/24 dev wga; ip -n sender link set wga mtu 1440 up
ip link set wgb netns receiver; ip -n receiver address add 192.0.2.2/24 dev wgb; ip -n receiver link set wgb mtu 1440 up
ip netns exec receiver python3 -c '
import socket
s = socket.socket(type=socket.SOCK_DGRAM); s.bind(("", 9)); s.settimeout(20); open("ready", "w")
assert len(s.recv(2000)) == 1412' &
until [ -e ready ]; do sleep 0.1; done; rm ready
ip netns exec sender python3 -c '
import socket
socket.socket(type=socket.SOCK_DGRAM).sendto(bytes(1412), ("192.0.2.2", 9))'
wait $!
awk '/^Ip: [0-9]/ { print $20, "fragments" }' /proc/net/snmp
END
measure() { unshare --net --mount --pid --fork --mount-proc sh -e measure.sh "$1"; }
{
    echo "MTU set in the original namespace: $(measure before)"
    echo "MTU set after the move: $(measure after)"
} | tee seen
diff seen - <<'END'
MTU set in the original namespace: 0 fragments
MTU set after the move: 2 fragments
END

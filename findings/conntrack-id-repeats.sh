#!/usr/bin/env bash
# Linux 6.18 gives a TCP connection the conntrack id of the connection that had its addresses and ports before.
#
# Who lists entries and then deletes some sends the id along, so that a newer connection is spared. But the id is a hash of the
# original tuple and of the entry's place in memory. A SYN for an entry in TIME_WAIT frees that entry, and the new one gets the same
# place at once. So the id protects nothing just where a port is used again, even if the new connection is translated to another
# server. Only the reply's tuple tells the two apart. Needs root, nft and ip.
#
# Seen on 2026-12-27 with conntrack 1.4.7, the last line of this script:
#   20 connections to 20 servers had 1 id(s)
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
apt-get download -qq conntrack=1:1.4.7-1+b2 libnetfilter-conntrack3=1.0.9-3 libnfnetlink0=1.0.2-2 2>/dev/null
for package in *.deb; do dpkg -x "$package" .; done
cat >count.py <<'PYTHON'
import os, re, socket, subprocess

def run(*words):
    return subprocess.run(words, check=True, capture_output=True, text=True).stdout

os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
run("ip", "link", "set", "lo", "up")
run("nft", "add table ip t; add chain ip t out { type nat hook output priority -100; }")
server, ids, servers = socket.create_server(("", 80)), set(), set()
for number in range(20):
    run("nft", f"flush chain ip t out; add rule ip t out ip daddr 127.0.0.9 dnat to 127.0.1.{number + 1}")
    with socket.create_connection(("127.0.0.9", 80), 5, ("127.0.0.1", 40000)) as client:
        server.accept()[0].close()
        client.recv(1)
    entry = run("usr/sbin/conntrack", "-L", "-o", "id")
    ids.add(re.search(r"id=(\d+)", entry)[1])
    servers.add(re.findall(r"src=(\S+)", entry)[1])
print(f"20 connections to {len(servers)} servers had {len(ids)} id(s)")
assert len(servers) == 20 and len(ids) <= 10
PYTHON
LD_LIBRARY_PATH=$(echo usr/lib/*-linux-gnu) unshare --net python3 count.py

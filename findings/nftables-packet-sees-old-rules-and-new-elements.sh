#!/usr/bin/env bash
# In Linux 6.18, a transaction of nf_tables that changes a rule and a map is not one step for a packet.
#
# A packet chooses the generation of the rules when it enters the table, and the generation of the elements at each lookup. If the commit
# falls in between, the old rule looks for the old key among the new elements. Both rule sets have a target for every packet, yet some
# find none. A transaction that gives the same key a new element loses nothing. Needs root, ip and two processors.
#
# Seen on 2026-12-28 with libnftables 1.0.6:
#   the same key: 0 packets found no element in 22558 transactions
#   another key: 672 packets found no element in 24724 transactions
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
apt-get download -qq nftables=1.0.6-2+deb12u2 libnftables1=1.0.6-2+deb12u2 libnftnl11=1.2.4-2 2>/dev/null
for package in *.deb; do dpkg -x "$package" .; done
cat >count.py <<'PYTHON'
import ctypes, os, re, socket, subprocess

library = ctypes.CDLL("libnftables.so.1")
library.nft_ctx_new.restype = ctypes.c_void_p
context = ctypes.c_void_p(library.nft_ctx_new(0))

def commit(text):
    assert library.nft_run_cmd_from_buffer(context, text.encode()) == 0

def state(key):
    return f"""flush chain ip t in; flush map ip t m; add element ip t m {{ {key} : drop }}
        add rule ip t in numgen inc mod 1 offset {key} vmap @m; add rule ip t in counter name missed drop"""

def missed(name, keys):
    commit("flush ruleset; add table ip t; add counter ip t missed; add chain ip t in { type filter hook input priority 0; }")
    commit("add map ip t m { typeof numgen inc mod 1 : verdict; }")
    commit(state(keys[0]))
    sender = os.fork()
    if not sender:
        out = socket.socket(type=socket.SOCK_DGRAM)
        for _ in range(1_000_000):
            out.sendto(b"?", ("127.0.0.1", 9))
        os._exit(0)
    commits = 0
    while not os.waitpid(sender, os.WNOHANG)[0]:
        commits += 1
        commit(state(keys[commits % 2]))
    count = int(re.search(r"packets (\d+)", subprocess.getoutput("usr/sbin/nft list counters"))[1])
    print(f"{name}: {count} packets found no element in {commits} transactions")
    return count

subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
assert missed("the same key", [1, 1]) == 0 and missed("another key", [1, 2]) > 0
PYTHON
LD_LIBRARY_PATH=$(echo usr/lib/*-linux-gnu) unshare --net python3 count.py

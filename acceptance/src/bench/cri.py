"""Measures three nodes in turns, and prints a table.

Usage: cri.py CONTAINERD GANTRY GANTRY_WITHOUT_CADVISOR, each the directory of a node.
"""

import statistics
import sys
import time
from pathlib import Path

from client import IMAGE, Client

ROUNDS = 20
PROBES = 10
IDLE_PODS = 20
# The start of this wrapper is not subtracted, which counts against the faster runtime.
TIMED_PLUGIN = """#!/bin/bash
start=$EPOCHREALTIME
/usr/lib/cni/${0##*/}
code=$?
echo $start $EPOCHREALTIME >> /run/plugin-times
exit $code
"""


class Node:
    def __init__(self, directory):
        self.root = Path("/proc", (directory / "pid").read_text().strip(), "root")
        self.cgroup = Path("/sys/fs/cgroup/cpuacct", directory.name)
        self.cri = Client(self.root / "run/cri.sock")
        for name in "loopback", "bridge", "portmap":
            plugin = self.root / "opt/cni/bin" / name
            plugin.unlink()
            plugin.write_text(TIMED_PLUGIN)
            plugin.chmod(0o755)
        self.image = {"image": self.cri.PullImage(image={"image": IMAGE}).image_ref}
        # This pod stays, so the bridge exists and the executables are mapped before anything is measured.
        _, self.probed = self.run("first")

    def run(self, name, network="POD"):
        pod = self.cri.pod(name, namespaces={"network": network})
        return pod, self.cri.run(pod, image=self.image)

    def start_ms(self, name, network):
        """Returns the time until a new pod's container runs, without the time in which any plugin ran."""
        log = self.root / "run/plugin-times"
        log.write_text("")
        start = time.monotonic()
        pod, _ = self.run(name, network)
        elapsed = time.monotonic() - start
        # containerd runs the loopback plugin in parallel with the others.
        counted = 0
        for start, end in sorted(tuple(map(float, line.split())) for line in log.read_text().splitlines()):
            elapsed -= max(0, end - max(start, counted))
            counted = max(counted, end)
        self.cri.remove(pod)
        return elapsed * 1000

    def probe_ms(self):
        """Returns the CPU time that the whole node spends on a probe, including the command itself."""
        usage = self.cgroup / "cpuacct.usage"
        before = int(usage.read_text())
        for _ in range(PROBES):
            assert self.cri.ExecSync(container_id=self.probed, cmd=["true"], timeout=10).exit_code == 0
        return (int(usage.read_text()) - before) / PROBES / 1e6

    def pss_kib(self):
        """Returns the memory of all processes except `sleep`, which is the workload and containerd's pause."""
        total = 0
        for pid in {pid for file in self.cgroup.rglob("cgroup.procs") for pid in file.read_text().split()}:
            if Path("/proc", pid, "comm").read_text() != "sleep\n":
                total += int(Path("/proc", pid, "smaps_rollup").read_text().split("\nPss:")[1].split()[0])
        return total


def medians(measure):
    rounds = [[measure(node, number) for node in nodes] for number in range(ROUNDS)]
    return [statistics.median(values) for values in zip(*rounds)]


def idle_kib():
    before = [node.pss_kib() for node in nodes]
    for number in range(IDLE_PODS):
        for node in nodes:
            node.run(f"idle{number}")
    return [(node.pss_kib() - base) / IDLE_PODS for node, base in zip(nodes, before)]


def row(what, values, target):
    baseline, *others = values
    cells = " | ".join(f"{value:.1f} ({value / baseline:.2f}×)" for value in others)
    print(f"| {what} | {baseline:.1f} | {cells} | {target}× |", flush=True)


nodes = [Node(Path(directory)) for directory in sys.argv[1:]]
print("| what | containerd | gantry | gantry --cri-cadvisor=false | target |\n|---|---|---|---|---|")
row("start with the host's network, ms", medians(lambda node, n: node.start_ms(f"host{n}", "NODE")), 0.25)
row("start with CNI, without the plugins, ms", medians(lambda node, n: node.start_ms(f"cni{n}", "POD")), 0.25)
row("ExecSync, ms of CPU time", medians(lambda node, _: node.probe_ms()), 0.25)
row("idle pod, KiB of PSS", idle_kib(), 0.15)

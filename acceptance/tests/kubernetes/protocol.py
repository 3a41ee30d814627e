"""Checks the CRI of the node on which it runs. Every test must leave the node as it found it."""

import json
import os
import re
import signal
import socket
import subprocess
import time
import unittest
import urllib.parse
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from client import API, HERE, IMAGE, REGISTRY, Client, load, methods, pod_config, until
from grpc import StatusCode as Code

cri = Client("/run/cri.sock")
SUBSET = load("cri.proto")
ABSENT = "f" * 64
CADVISOR = "/var/run/crio/crio.sock"
MIB = 1 << 20
READY, NOT_READY = 0, 1
CREATED, RUNNING, EXITED = 0, 1, 2
USER_NAMESPACE = {kind: [{"host_id": 100_000, "length": 65_536}] for kind in ("uids", "gids")}


def output(*command):
    return subprocess.run(command, stdout=subprocess.PIPE, text=True).stdout


def status(container):
    return cri.ContainerStatus(container_id=container).status


def pod_status(pod):
    return cri.PodSandboxStatus(pod_sandbox_id=pod).status


def usage(container):
    return cri.ContainerStats(container_id=container).stats


def exited(container):
    until("the container exits", lambda: status(container).state == EXITED)
    return status(container)


def sh(container, script):
    result = cri.ExecSync(container_id=container, cmd=["sh", "-c", script])
    assert result.exit_code == 0, result
    return result.stdout.decode().strip()


def pids(pattern):
    return [int(pid) for pid in output("pgrep", "--full", pattern).split()]


def image(name):
    return cri.ImageStatus(image={"image": name}).image


def code_of(call, *arguments, **fields):
    try:
        call(*arguments, **fields)
    except grpc.RpcError as error:
        return error.code()
    return Code.OK


def upgrade(url):
    """Asks for a WebSocket and returns the HTTP status."""
    url = urllib.parse.urlparse(url)
    with socket.create_connection((url.hostname, url.port)) as connection:
        connection.sendall(
            f"GET {url.path} HTTP/1.1\r\nHost: node\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
            "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
            "Sec-WebSocket-Protocol: v4.channel.k8s.io\r\n\r\n".encode()
        )
        with connection.makefile("rb") as response:
            return int(response.readline().split()[1])


def resources():
    """Returns everything on the node that a pod could leave behind."""
    files = output("find", "/run", "/var/lib", "-xdev").splitlines()
    # The kubelet owns the cgroups of pods, and the runtime owns those below them.
    cgroups = output("find", "/sys/fs/cgroup", "-mindepth", "4", "-type", "d").splitlines()
    processes = output("ps", "-eo", "pid=,args=").splitlines()
    return {
        *(file for file in files if not re.search(r"/images?[/.]|/events\.log$|/gantry/history[^/]*$", file)),
        *cgroups,
        *(process for process in processes if "ps -eo" not in process),
        *Path("/proc/self/mountinfo").read_text().splitlines(),
        *(f"link {name}" for name in os.listdir("/sys/class/net")),
        *(rule for rule in output("iptables", "-t", "nat", "-S").splitlines() if "CNI-DN-" in rule),
    }


def setUpModule():
    cri.PullImage(image={"image": IMAGE})
    # The first pod creates the bridge and the directories that all pods share.
    pod = cri.pod("first", port_mappings=[{"container_port": 80, "host_port": 8080}])
    sh(cri.run(pod), "true")
    cri.remove(pod)


def tearDownModule():
    assert not (missed := methods(SUBSET).keys() - cri.called), f"never called: {missed}"


class Protocol(unittest.TestCase):
    def setUp(self):
        self.before = resources()

    def tearDown(self):
        for pod in cri.ListPodSandbox().items:
            cri.RemovePodSandbox(pod_sandbox_id=pod.id)
        self.assertFalse(cri.ListPodSandbox().items or cri.ListContainers().containers)
        try:
            until("nothing is left", lambda: resources() <= self.before)
        finally:
            self.assertEqual(resources() - self.before, set())

    def fails(self, code, call, *arguments, **fields):
        with self.subTest(arguments=arguments, fields=fields):
            self.assertEqual(code_of(call, *arguments, **fields), code)

    def test_the_subset_has_the_wire_format_of_the_real_api(self):
        def compare(own, real):
            for field in own.fields:
                if field.full_name == "runtime.v1.RunPod.created_at":
                    self.assertNotIn(field.number, real.fields_by_number)
                    continue
                other = real.fields_by_number[field.number]
                # The subset wraps states in the message for 64-bit integers, which has the same encoding.
                kind = other.TYPE_INT64 if real.name.endswith("StateValue") else other.type
                self.assertEqual((field.type, field.is_repeated), (kind, other.is_repeated), field.full_name)
                if field.message_type:
                    compare(field.message_type, other.message_type)
                for value in field.enum_type.values if field.enum_type else []:
                    names = value.name.removeprefix("EVENT_KIND"), other.enum_type.values_by_number[value.number].name
                    self.assertIn(*(name.replace("_", "").upper() for name in names))

        for name, own in methods(SUBSET).items():
            real = methods(API)[name]
            self.assertEqual((own.full_name, own.server_streaming), (real.full_name, real.server_streaming))
            compare(own.input_type, real.input_type)
            compare(own.output_type, real.output_type)

    def test_other_methods_are_unimplemented(self):
        for name in methods(API).keys() - methods(SUBSET).keys():
            self.fails(Code.UNIMPLEMENTED, lambda name: list(getattr(cri, name)()), name)

    def test_the_node_describes_itself(self):
        version, node = cri.Version(), cri.Status()
        self.assertEqual((version.version, version.runtime_name), ("0.1.0", "gantry"))
        conditions = {it.type: it.status for it in node.status.conditions}
        self.assertEqual(conditions, {"RuntimeReady": True, "NetworkReady": True})
        self.assertTrue({it.name: it.features for it in node.runtime_handlers}[""].user_namespaces)
        self.assertEqual(cri.RuntimeConfig().linux.cgroup_driver, 1)
        cri.UpdateRuntimeConfig(runtime_config={"network_config": {"pod_cidr": "10.78.1.0/24,fd00::/64"}})
        (filesystem,) = cri.ImageFsInfo().image_filesystems
        self.assertTrue(os.path.isdir(filesystem.fs_id.mountpoint) and filesystem.used_bytes.value > 0)

    def test_without_a_network_only_host_network_pods_start(self):
        path = Path("/etc/cni/net.d/pods.conflist")
        self.addCleanup(path.write_text, path.read_text())
        path.unlink()
        self.assertFalse({it.type: it.status for it in cri.Status().status.conditions}["NetworkReady"])
        self.fails(Code.UNKNOWN, cri.pod, "own")
        self.assertFalse(cri.ListPodSandbox().items)
        pod = cri.pod("host", namespaces={"network": "NODE"})
        self.assertEqual(sh(cri.run(pod), "readlink /proc/self/ns/net"), os.readlink("/proc/self/ns/net"))
        self.assertEqual((pod_status(pod).network.ip, pod_status(pod).linux.namespaces.options.network), ("", 2))

    def test_a_pod_of_an_invalid_network_can_be_removed_once_the_network_is_repaired(self):
        path = Path("/etc/cni/net.d/pods.conflist")
        valid = path.read_text()
        self.addCleanup(path.write_text, valid)
        path.write_text(valid.replace("/24", "/33"))
        self.fails(Code.UNKNOWN, cri.pod, "own")
        [pod] = cri.ListPodSandbox().items
        self.fails(Code.UNKNOWN, cri.StopPodSandbox, pod_sandbox_id=pod.id)
        path.write_text(valid)
        cri.RemovePodSandbox(pod_sandbox_id=pod.id)

    def test_statuses_follow_the_lifecycle(self):
        tags = {"labels": {"a": "1"}, "annotations": {"b": "2"}}
        pod = cri.pod("life", port_mappings=[{"container_port": 80, "host_port": 8080}], **tags)
        seen = pod_status(pod[:12])
        self.assertEqual((seen.id, seen.state, seen.labels, seen.annotations), (pod, READY, *tags.values()))
        self.assertTrue(Path("/var/lib/cni/networks/pods", seen.network.ip).is_file())
        mounts = [{"container_path": "/shared", "host_path": str(HERE / "shared")}]
        script = "trap 'exit 7' TERM; touch /trapped; sleep 3600 & wait"
        container = cri.create(pod, script=script, mounts=mounts, **tags)
        seen = status(container[:12])
        self.assertEqual((seen.state, seen.started_at, seen.labels, seen.annotations), (CREATED, 0, *tags.values()))
        self.assertEqual((seen.log_path, seen.mounts[0].container_path), ("/var/log/pods/life/main.log", "/shared"))
        self.assertEqual((seen.image_id, seen.image_ref), (image(IMAGE).id, *image(IMAGE).repo_digests))
        cri.StartContainer(container_id=container)
        self.assertEqual((status(container).state, status(container).finished_at), (RUNNING, 0))
        sh(container, "until [ -e /trapped ]; do usleep 10000; done")
        cri.StopContainer(container_id=container, timeout=60)
        (seen,) = cri.PodSandboxStatus(pod_sandbox_id=pod).containers_statuses
        self.assertEqual((seen.state, seen.exit_code, seen.reason), (EXITED, 7, "Error"))
        self.assertTrue(0 < seen.created_at < seen.started_at < seen.finished_at < time.time_ns())
        self.assertEqual(exited(cri.run(pod, "job", "true")).reason, "Completed")
        # As PID 1 without a handler, `sleep` ignores SIGTERM.
        stubborn, start = cri.run(pod, "stubborn"), time.monotonic()
        cri.StopContainer(container_id=stubborn, timeout=1)
        self.assertTrue(status(stubborn).exit_code == 137 and time.monotonic() - start >= 1)
        last = cri.run(pod, "last")
        cri.StopPodSandbox(pod_sandbox_id=pod)
        self.assertEqual((pod_status(pod).state, pod_status(pod).network.ip), (NOT_READY, ""))
        self.assertEqual((status(last).state, status(container).exit_code), (EXITED, 7))
        self.assertFalse(list(Path("/var/lib/cni/networks/pods").glob("10.*")))

    def test_lists_apply_all_filters(self):
        a, b = cri.pod("a", labels={"x": "1", "y": "1"}), cri.pod("b", labels={"x": "1", "y": "2"})
        running, created = cri.run(a, "running", labels={"x": "1", "y": "1"}), cri.create(a, labels={"x": "1"})
        ended = cri.run(b, labels={"x": "2"})
        cri.StopPodSandbox(pod_sandbox_id=b)
        lists = {
            "pods": lambda it: [pod.id for pod in cri.ListPodSandbox(filter=it).items],
            "containers": lambda it: [container.id for container in cri.ListContainers(filter=it).containers],
            "pod stats": lambda it: [stats.attributes.id for stats in cri.ListPodSandboxStats(filter=it).stats],
            "stats": lambda it: [stats.attributes.id for stats in cri.ListContainerStats(filter=it).stats],
        }
        common = [
            ({}, [running, created, ended]),
            ({"id": ended[:12]}, [ended]),
            ({"id": ABSENT}, []),
            ({"pod_sandbox_id": a[:12]}, [running, created]),
            ({"pod_sandbox_id": b, "id": running}, []),
            ({"label_selector": {"x": "1"}}, [running, created]),
            ({"label_selector": {"x": "1", "y": "1"}}, [running]),
            ({"label_selector": {"z": ""}}, []),
        ]
        for name, wanted, expected in [
            *((name, *case) for name in ("containers", "stats") for case in common),
            ("containers", {"state": {}}, [created]),
            ("containers", {"state": {"state": RUNNING}}, [running]),
            ("containers", {"state": {"state": EXITED}}, [ended]),
            ("containers", {"state": {"state": "CONTAINER_UNKNOWN"}}, []),
            ("pods", {}, [a, b]),
            ("pods", {"id": b[:12]}, [b]),
            ("pods", {"state": {}}, [a]),
            ("pods", {"state": {"state": NOT_READY}}, [b]),
            ("pods", {"state": {}, "id": b}, []),
            ("pods", {"label_selector": {"x": "1", "y": "2"}}, [b]),
            ("pod stats", {}, [a]),
            ("pod stats", {"id": a[:12], "label_selector": {"y": "1"}}, [a]),
            ("pod stats", {"id": ABSENT}, []),
            ("pod stats", {"label_selector": {"y": "2"}}, []),
        ]:
            with self.subTest(name, filter=wanted):
                self.assertCountEqual(lists[name](wanted), expected)

    def test_stopping_and_removing_are_idempotent(self):
        pod = cri.pod("twice")
        container, created, running = cri.run(pod), cri.create(pod, "created"), cri.run(pod, "running")
        with ThreadPoolExecutor() as pool:
            for calls, field, targets in [
                ((cri.StopContainer, cri.RemoveContainer), "container_id", (container, created, ABSENT)),
                ((cri.RemoveContainer,), "container_id", (running,)),
                ((cri.StopPodSandbox, cri.RemovePodSandbox), "pod_sandbox_id", (pod, ABSENT)),
            ]:
                for call in calls * 2:
                    list(pool.map(lambda target: call(**{field: target}), targets * 3))
        self.fails(Code.NOT_FOUND, status, running)
        self.fails(Code.NOT_FOUND, pod_status, pod)

    def test_a_name_is_taken_until_its_owner_is_removed(self):
        config = pod_config("same")
        one_wins = [Code.OK] + [Code.FAILED_PRECONDITION] * 3
        with ThreadPoolExecutor() as pool:
            self.assertCountEqual(pool.map(lambda _: code_of(cri.RunPodSandbox, config=config), range(4)), one_wins)
            pod = cri.pod("same", metadata={**config["metadata"], "attempt": 1})
            self.assertCountEqual(pool.map(lambda _: code_of(cri.create, pod), range(4)), one_wins)
        cri.RemoveContainer(container_id=cri.ListContainers().containers[0].id)
        cri.create(pod)
        cri.create(pod, metadata={"name": "main", "attempt": 1})
        cri.StopPodSandbox(pod_sandbox_id=pod)
        self.fails(Code.FAILED_PRECONDITION, cri.RunPodSandbox, config=cri.configs[pod])
        cri.RemovePodSandbox(pod_sandbox_id=pod)
        cri.RunPodSandbox(config=cri.configs[pod])

    def test_invalid_pods_are_refused(self):
        self.fails(Code.INVALID_ARGUMENT, cri.RunPodSandbox)
        self.fails(Code.INVALID_ARGUMENT, cri.RunPodSandbox, config=pod_config("bad"), runtime_handler="absent")
        for fields in [
            {"metadata": {"name": "bad"}},
            {"hostname": "x" * 65},
            {"port_mappings": [{"container_port": 80, "host_port": 65536}]},
            {"annotations": {"kubernetes.io/ingress-bandwidth": "fast"}},
            {"linux": {"cgroup_parent": "/kubepods/../.."}},
            {"namespaces": {"userns_options": {}}},
            {"namespaces": {"userns_options": USER_NAMESPACE, "network": "NODE"}},
        ]:
            self.fails(Code.INVALID_ARGUMENT, cri.pod, "bad", **fields)
        for sysctl in "vm.swappiness", "net.absent":
            self.assertNotEqual(code_of(cri.pod, "bad", sysctls={sysctl: "1"}), Code.OK)
        self.assertFalse(cri.ListPodSandbox().items)

    def test_invalid_containers_are_refused(self):
        pod = cri.pod("strict")
        self.fails(Code.INVALID_ARGUMENT, cri.CreateContainer, pod_sandbox_id=pod)
        for fields in [
            {"metadata": {}},
            {"image": {}},
            {"security": {"privileged": True}},
            {"security": {"run_as_group": {"value": 1}}},
            {"security": {"seccomp": {"profile_type": "Localhost", "localhost_ref": "relative"}}},
            {"security": {"namespace_options": {"pid": "TARGET", "target_id": ABSENT}}},
            {"mounts": [{"container_path": "/a"}]},
            {"mounts": [{"container_path": "/a", "host_path": "/run", "recursive_read_only": True}]},
        ]:
            self.fails(Code.INVALID_ARGUMENT, cri.create, pod, **fields)
        self.fails(Code.NOT_FOUND, cri.create, pod, image={"image": f"sha256:{ABSENT}"})
        self.assertNotEqual(code_of(cri.create, pod, security={"run_as_username": "absent"}), Code.OK)
        self.assertFalse(cri.ListContainers().containers)

    def test_absent_objects_and_wrong_states_have_their_codes(self):
        pod = cri.pod("states")
        created, running, ended = cri.create(pod), cri.run(pod, "running"), cri.run(pod, "ended", "true")
        exited(ended)
        for call, fields in [
            (cri.ExecSync, {"cmd": ["true"]}),
            (cri.Exec, {"cmd": ["true"], "stdout": True}),
            (cri.Attach, {"stdout": True}),
            (cri.ReopenContainerLog, {}),
            (cri.CheckpointContainer, {"location": "/run/checkpoint.tar"}),
        ]:
            self.fails(Code.NOT_FOUND, call, container_id=ABSENT, **fields)
            for container in created, ended:
                self.fails(Code.FAILED_PRECONDITION, call, container_id=container, **fields)
        for absent in ABSENT, "":
            for call in cri.StartContainer, cri.ContainerStatus, cri.ContainerStats, cri.UpdateContainerResources:
                self.fails(Code.NOT_FOUND, call, container_id=absent)
            for call in cri.PodSandboxStatus, cri.PodSandboxStats, cri.PortForward, cri.CreateContainer:
                self.fails(Code.NOT_FOUND, call, pod_sandbox_id=absent)
            self.fails(Code.NOT_FOUND, cri.UpdatePodSandboxResources, pod_sandbox_id=absent)
        cri.UpdatePodSandboxResources(pod_sandbox_id=pod, resources={"cpu_shares": 100})
        self.fails(Code.INVALID_ARGUMENT, cri.CheckpointContainer, container_id=running, location="relative.tar")
        # A pause container is not visible.
        self.fails(Code.NOT_FOUND, status, pod)
        for container in running, ended:
            self.fails(Code.FAILED_PRECONDITION, cri.StartContainer, container_id=container)
        self.fails(Code.INVALID_ARGUMENT, cri.ExecSync, container_id=running)
        for fields in {"stdout": True}, {"cmd": ["sh"]}, {"cmd": ["sh"], "tty": True, "stderr": True}:
            self.fails(Code.INVALID_ARGUMENT, cri.Exec, container_id=running, **fields)
        self.fails(Code.INVALID_ARGUMENT, cri.PortForward, pod_sandbox_id=pod, port=[65536])
        cri.StopPodSandbox(pod_sandbox_id=pod)
        self.fails(Code.FAILED_PRECONDITION, cri.create, pod, "late")
        self.fails(Code.FAILED_PRECONDITION, cri.StartContainer, container_id=created)
        self.fails(Code.FAILED_PRECONDITION, cri.PortForward, pod_sandbox_id=pod)

    def test_an_exit_code_survives_a_full_run_directory(self):
        container = cri.run(cri.pod("full"), script="trap 'exit 7' TERM; touch /trapped; sleep 3600 & wait")
        sh(container, "until [ -e /trapped ]; do usleep 10000; done")
        used = output("df", "--output=used", "/run").split()[1]
        subprocess.check_call(["mount", "-o", f"remount,size={used}k", "/run"])
        try:
            cri.StopContainer(container_id=container, timeout=60)
        finally:
            subprocess.check_call(["mount", "-o", "remount,size=50%", "/run"])
        self.before |= {it for it in resources() if " /run " in it}
        self.assertEqual(status(container).exit_code, 7)

    def test_a_failed_start_ends_the_container(self):
        container = cri.create(cri.pod("failing"), command=["/absent"])
        self.fails(Code.UNKNOWN, cri.StartContainer, container_id=container)
        seen = status(container)
        self.assertEqual((seen.state, seen.exit_code, seen.reason, seen.started_at), (EXITED, 128, "StartError", 0))
        self.assertTrue("/absent" in seen.message and seen.finished_at > 0, seen)
        self.fails(Code.FAILED_PRECONDITION, cri.StartContainer, container_id=container)

    def test_exec_sync_returns_the_result_or_kills_the_command(self):
        container = cri.run(cri.pod("probed"), envs=[{"key": "A", "value": b"out"}])
        result = cri.ExecSync(container_id=container, cmd=["sh", "-c", "echo $A; echo err >&2; exit 3"], timeout=60)
        self.assertEqual((result.stdout, result.stderr, result.exit_code), (b"out\n", b"err\n", 3))
        # The kubelet would ignore a probe that ends with an error instead of an exit code.
        self.assertNotEqual(cri.ExecSync(container_id=container, cmd=["/absent"]).exit_code, 0)
        for command in ["sleep", "4321"], ["sh", "-c", "sleep 4321; true"]:
            start = time.monotonic()
            self.fails(Code.DEADLINE_EXCEEDED, cri.ExecSync, container_id=container, cmd=command, timeout=1)
            self.assertLess(time.monotonic() - start, 60)
            until("the command is killed", lambda: not pids("sleep 4321"))
        self.assertEqual(status(container).state, RUNNING)

    def test_streaming_urls_work_once(self):
        pod = cri.pod("streams")
        container = cri.run(pod)
        for response in [
            cri.Exec(container_id=container, cmd=["true"], stdout=True),
            cri.Attach(container_id=container, stdout=True),
            cri.PortForward(pod_sandbox_id=pod, port=[80]),
        ]:
            self.assertEqual([upgrade(response.url), upgrade(response.url)], [101, 404], response.url)

    def test_a_reopened_log_continues_in_a_new_file(self):
        container = cri.run(cri.pod("logs"), script="echo one; exec sleep 3600")
        log = Path(status(container).log_path)
        until("the first line is logged", log.read_text)
        rotated = log.rename(log.with_suffix(".old"))
        cri.ReopenContainerLog(container_id=container)
        self.assertEqual(log.read_text(), "")
        sh(container, "echo two > /proc/1/fd/2")
        until("the second line is logged", log.read_text)
        self.assertRegex(rotated.read_text(), r"\A\d{4}-\S+Z stdout F one\n\Z")
        self.assertRegex(log.read_text(), r"\A\d{4}-\S+Z stderr F two\n\Z")

    def test_events_report_each_change_once_and_in_order(self):
        events = cri.GetContainerEvents()
        self.addCleanup(events.cancel)
        # The headers arrive after the subscription.
        events.initial_metadata()
        pod = cri.pod("events")
        job = cri.run(pod, "job", "exit 3")
        seen = [next(events) for _ in range(5)]
        self.assertEqual([it.exit_code for it in seen[-1].containers_statuses], [3])
        cri.RemoveContainer(container_id=job)
        killed = cri.run(pod, "killed")
        cri.RemoveContainer(container_id=killed)
        server = cri.run(pod, "server")
        cri.remove(pod)
        while (seen[-1].container_id, seen[-1].container_event_type) != (pod, 3):
            seen.append(next(events))
        kinds = {pod: [], job: [], killed: [], server: []}
        for event in seen:
            kinds[event.container_id].append(event.container_event_type)
            self.assertEqual(event.pod_sandbox_status.id, pod)
        self.assertEqual(list(kinds.values()), [[0, 1, 2, 3]] * 4)

    def test_statistics_count_what_a_container_uses(self):
        pod = cri.pod("stats")
        container = cri.run(pod, resources={"memory_limit_in_bytes": 64 * MIB})
        sh(container, "head -c 8388608 /dev/zero > /dev/shm/a; head -c 1048576 /dev/zero > /a; ping -c 1 10.78.1.1")
        until("the layer is measured", lambda: usage(container).writable_layer.used_bytes.value >= MIB)
        own, whole = usage(container), cri.PodSandboxStats(pod_sandbox_id=pod).stats.linux
        for stats in own, whole:
            self.assertTrue(stats.cpu.usage_core_nano_seconds.value > 0 and stats.cpu.timestamp > 0, stats)
            self.assertTrue(8 * MIB <= stats.memory.working_set_bytes.value < 64 * MIB, stats)
        self.assertEqual(own.memory.available_bytes.value + own.memory.working_set_bytes.value, 64 * MIB)
        self.assertEqual([it.attributes.id for it in whole.containers], [container])
        self.assertTrue(whole.network.default_interface.tx_bytes.value > 0 and whole.process.process_count.value > 0)
        keys = {it.name: it.label_keys for it in cri.ListMetricDescriptors().descriptors}
        (metrics,) = cri.ListPodSandboxMetrics().pod_metrics
        samples = [*metrics.metrics, *metrics.container_metrics[0].metrics]
        self.assertEqual({(it.name, len(it.label_values)) for it in samples}, {(k, len(v)) for k, v in keys.items()})

    @unittest.skipUnless(os.path.exists(CADVISOR), "needs cAdvisor's endpoint")
    def test_cadvisor_finds_the_network_of_a_pod_through_a_running_container(self):
        def pid():
            return json.loads(output("curl", "-sS", "--unix-socket", CADVISOR, f"http://crio/containers/{pod}"))["pid"]

        pod = cri.pod("watched")
        self.assertEqual(Path(f"/sys/fs/cgroup/memory/kubepods/watched/crio-{pod}.scope/tasks").read_text(), "")
        for name in "first", "second":
            self.assertEqual(pid(), 0)
            container = cri.run(pod, name)
            self.assertEqual([pid()], pids("^sleep 3600"))
            cri.StopContainer(container_id=container)

    @unittest.skipUnless(os.path.exists(CADVISOR), "needs cAdvisor's endpoint")
    def test_kubeadm_finds_the_pods_to_reset_but_cannot_set_up_a_node_without_the_real_socket(self):
        def kubeadm(*arguments):
            return subprocess.run([HERE / "kubeadm", *arguments], capture_output=True, text=True)

        pull = kubeadm("config", "images", "pull", "--kubernetes-version", "1.34.3")
        self.assertIn("unix:///run/cri.sock", pull.stderr)
        self.assertEqual(code_of(Client(CADVISOR).RuntimeConfig), Code.FAILED_PRECONDITION)
        cri.run(cri.pod("reset"))
        reset = kubeadm("reset", "phase", "cleanup-node")
        self.assertFalse(cri.ListPodSandbox().items or pids("^sleep 3600"), reset)

    @unittest.skipUnless((HERE / "docker.sock").exists(), "needs Docker's API")
    def test_a_port_is_either_a_host_port_or_published(self):
        def docker(path, body=None, method="POST"):
            curl = ["curl", "-sS", "--unix-socket", HERE / "docker.sock", "-X", method, "--json", json.dumps(body)]
            return output(*(curl if body else curl[:-2]), f"http://docker/{path}")

        ports = {"port_mappings": [{"container_port": 80, "host_port": 8080}]}
        pod = cri.pod("owner", **ports)
        self.fails(Code.FAILED_PRECONDITION, cri.pod, "second", **ports)
        host = {"PortBindings": {"80/tcp": [{"HostPort": "8080"}]}}
        config = {"Image": IMAGE, "Cmd": ["sleep", "3600"], "ExposedPorts": {"80/tcp": {}}, "HostConfig": host}
        docker("containers/create?name=web", config)
        self.assertIn("8080", docker("containers/web/start"))
        cri.StopPodSandbox(pod_sandbox_id=pod)
        self.assertEqual(docker("containers/web/start"), "")
        self.fails(Code.FAILED_PRECONDITION, cri.pod, "late", **ports)
        docker("containers/web?force=1", method="DELETE")
        cri.remove(cri.pod("later", **ports))
        # The first container has created directories and helper processes that stay.
        self.before = resources()

    def test_an_update_changes_only_the_given_limits(self):
        container = cri.run(cri.pod("resized"), resources={"memory_limit_in_bytes": 64 * MIB, "cpu_shares": 100})
        cri.UpdateContainerResources(container_id=container, linux={"memory_limit_in_bytes": 128 * MIB})
        cri.UpdateContainerResources(container_id=container, linux={"cpuset_cpus": "0"})
        applied = sh(container, "cd /sys/fs/cgroup; cat memory/memory.limit_in_bytes cpu/cpu.shares cpuset/cpuset.cpus")
        self.assertEqual(applied.split(), [str(128 * MIB), "100", "0"])
        seen = status(container).resources.linux
        self.assertEqual((seen.memory_limit_in_bytes, seen.cpu_shares, seen.cpuset_cpus), (128 * MIB, 100, "0"))

    def test_images_are_pulled_found_and_removed(self):
        name = f"{REGISTRY}/numeric:1"
        self.assertFalse(cri.ImageStatus(image={"image": name}).HasField("image"))
        pulled = cri.PullImage(image={"image": name}).image_ref
        seen = image(name)
        self.assertEqual((seen.id, seen.repo_tags, seen.uid.value, seen.pinned), (pulled, [name], 1000, False))
        for alias in pulled, pulled.removeprefix("sha256:"), seen.repo_digests[0]:
            self.assertEqual(image(alias), seen)
        self.assertEqual(cri.PullImage(image={"image": seen.repo_digests[0]}).image_ref, pulled)
        self.assertEqual(list(cri.ListImages(filter={"image": {"image": name}}).images), [seen])
        self.assertLessEqual({pulled, image(IMAGE).id}, {it.id for it in cri.ListImages().images})
        container = cri.run(cri.pod("user"), image={"image": pulled})
        self.assertEqual((status(container).user.linux.uid, sh(container, "id -g")), (1000, "2000"))
        self.fails(Code.FAILED_PRECONDITION, cri.RemoveImage, image={"image": pulled})
        cri.RemoveContainer(container_id=container)
        for _ in range(2):
            cri.RemoveImage(image={"image": pulled})
            self.assertEqual(image(name).id, "")
        seen = image(cri.PullImage(image={"image": f"{REGISTRY}/named:1"}).image_ref)
        self.assertEqual((seen.username, seen.HasField("uid")), ("nobody", False))
        cri.RemoveImage(image={"image": seen.repo_tags[0]})
        self.assertEqual(image(seen.id).id, "")

    def test_failed_pulls_have_their_codes(self):
        self.fails(Code.NOT_FOUND, cri.PullImage, image={"image": f"{REGISTRY}/absent:1"})
        self.fails(Code.INVALID_ARGUMENT, cri.PullImage, image={"image": "Not A Name"})
        with self.assertRaises(grpc.RpcError) as raised:
            cri.PullImage(image={"image": "127.0.0.1:1/busybox:1"})
        self.assertEqual(raised.exception.code(), Code.UNKNOWN)
        self.assertRegex(raised.exception.details(), "^RegistryUnavailable")
        private = {"image": "10.77.0.1:5001/private:1"}
        self.assertNotEqual(code_of(cri.PullImage, image=private), Code.OK)
        cri.PullImage(image=private, auth={"username": "anna", "password": (HERE / "password").read_text()})
        cri.RemoveImage(image=private)

    @unittest.skipUnless((HERE / "docker.sock").exists(), "needs Docker's API")
    def test_images_of_the_docker_api_are_pinned(self):
        def docker(method, path):
            curl = ["curl", "-sSf", "--unix-socket", HERE / "docker.sock"]
            subprocess.check_output([*curl, "-X", method, f"http://docker/{path}"])

        name = f"{REGISTRY}/named:1"
        docker("POST", f"images/create?fromImage={name}")
        self.addCleanup(docker, "DELETE", f"images/{name}")
        cri.PullImage(image={"image": name})
        self.assertEqual([it.repo_tags for it in cri.ListImages().images if it.pinned], [[name]])
        self.fails(Code.FAILED_PRECONDITION, cri.RemoveImage, image={"image": name})
        for _ in range(10):
            docker("DELETE", f"images/{name}")
            with ThreadPoolExecutor() as pool:
                pulled = pool.submit(cri.PullImage, image={"image": name})
                docker("POST", f"images/create?fromImage={name}")
            self.assertTrue(image(pulled.result().image_ref).pinned)

    def test_cdi_devices_are_injected(self):
        node = {"path": "/dev/test", "hostPath": "/dev/zero"}
        edits = {"env": ["DEVICE=one"], "deviceNodes": [node], "additionalGids": [4321]}
        device = {"name": "one", "containerEdits": edits}
        spec = {"cdiVersion": "0.7.0", "kind": "example.com/test", "devices": [device]}
        Path("/etc/cdi").mkdir(exist_ok=True)
        Path("/etc/cdi/test.json").write_text(json.dumps(spec))
        pod = cri.pod("cdi")
        container = cri.run(pod, CDI_devices=[{"name": "example.com/test=one"}])
        script = "head -c 3 /dev/test | wc -c; grep -c DEVICE=one /proc/1/environ; echo $DEVICE"
        self.assertEqual(sh(container, script).split(), ["3", "1", "one"])
        self.assertIn("4321", sh(container, "id -G").split())
        self.assertNotEqual(code_of(cri.run, pod, "other", CDI_devices=[{"name": "example.com/test=two"}]), Code.OK)

    def test_a_pod_that_loses_its_init_is_not_ready(self):
        pod = cri.pod("shared", namespaces={"pid": "POD"})
        first, second = cri.run(pod), cri.run(pod, "second")
        self.assertEqual(sh(first, "pidof sleep | wc -w"), "2")
        (init,) = pids("^/pause")
        os.kill(init, signal.SIGKILL)
        until("the pod is not ready", lambda: pod_status(pod).state == NOT_READY)
        self.assertEqual([exited(first).exit_code, exited(second).exit_code], [137, 137])
        self.fails(Code.FAILED_PRECONDITION, cri.create, pod, "late")

    def test_the_containers_of_a_pod_share_its_namespaces(self):
        script = "for name in net ipc uts user; do readlink /proc/self/ns/$name; done; hostname"
        for number, fields in enumerate(
            [{}, {"sysctls": {"kernel.shm_rmid_forced": "1"}}, {"namespaces": {"userns_options": USER_NAMESPACE}}]
        ):
            with self.subTest(fields):
                pod = cri.pod(f"shared{number}", **fields)
                first, second = (sh(cri.run(pod, name), script).split() for name in ("first", "second"))
                self.assertEqual((first, first[-1]), (second, f"shared{number}"))
                own = [os.readlink(f"/proc/self/ns/{name}") in first for name in ("net", "ipc", "uts", "user")]
                self.assertEqual(own, [False, False, False, "namespaces" not in fields])

    def test_nothing_runs_in_a_pod_that_was_stopped_during_starts(self):
        for number, stop in enumerate([cri.StopPodSandbox, cri.RemovePodSandbox] * 4):
            pod = cri.pod(f"race{number}")
            created = cri.create(pod)
            with ThreadPoolExecutor() as pool:
                calls = [pool.submit(code_of, cri.run, pod, f"c{index}") for index in range(3)]
                calls.append(pool.submit(code_of, cri.StartContainer, container_id=created))
                calls.append(pool.submit(code_of, cri.ExecSync, container_id=created, cmd=["sleep", "3600"]))
                # Each round stops the pod at a later point.
                until("enough containers exist", lambda: len(cri.ListContainers().containers) > number // 2)
                stop(pod_sandbox_id=pod)
                self.assertFalse(cri.ListContainers(filter={"state": {"state": RUNNING}}).containers)
            self.assertLessEqual({it.result() for it in calls[:4]}, {Code.OK, Code.FAILED_PRECONDITION, Code.NOT_FOUND})
            self.assertFalse(pids("^sleep 3600"))
            cri.RemovePodSandbox(pod_sandbox_id=pod)


unittest.main(verbosity=2)

"""A CSI driver for tests, which leaves all safety to its caller.

Usage: csi_driver.py SOCKET NODE ZONE STORE [GLUSTER_VOLUME]

A volume is a directory in STORE/volumes. With GLUSTER_VOLUME, that is a mount of the GlusterFS volume, each
stage starts a GlusterFS client, and volumes must be attached. Calls are logged to STORE/calls.

Like some real drivers, it creates volumes in its own zone whatever is asked for, empties a volume when its
creation is repeated, deletes volumes that are in use, accepts any number of writers, and answers INTERNAL for
methods that it does not advertise.

The parameter `fault=NAME` makes a volume's calls depend on the file STORE/NAME.METHOD: they hang while it
contains `hang`, do nothing if it contains `skip`, and otherwise fail. The parameter `zone=NAME` overrides the
zone of a new volume. With the ZONE `none`, the driver does not support topology.
"""

import concurrent.futures
import os
import pathlib
import re
import shutil
import subprocess
import sys
import time

import grpc
from grpc import StatusCode

socket, node, zone, store, *gluster = sys.argv[1:]
store = pathlib.Path(store)
busy, faults = set(), {}


class Message:
    """The fields of a protobuf message, by number."""

    def __init__(self, data):
        self.fields, data = {}, iter(data)

        def varint(first):
            return first if first < 128 else first - 128 + (varint(next(data)) << 7)

        for first in data:
            tag, value = varint(first), varint(next(data))
            value = bytes(next(data) for _ in range(value)) if tag & 7 == 2 else value
            self.fields.setdefault(tag >> 3, []).append(value)

    def text(self, number):
        return self.fields.get(number, [b""])[0].decode()

    def map(self, number):
        return {entry.text(1): entry.text(2) for entry in map(Message, self.fields.get(number, []))}


def field(number, value):
    def varint(value):
        return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + varint(value >> 7)

    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    if isinstance(value, dict):
        return b"".join(field(number, field(1, key) + field(2, text)) for key, text in value.items())
    value = value.encode() if isinstance(value, str) else value
    return varint(number << 3 | 2) + varint(len(value)) + value


class Refusal(Exception):
    pass


def require(condition, code, reason):
    if not condition:
        raise Refusal(code, reason)


def capabilities(*numbers):
    return lambda _: b"".join(field(1, field(1, field(1, number))) for number in numbers)


def topology(number, name):
    return b"" if name == "none" else field(number, field(1, {"zone": name}))


def is_mounted(path):
    return f" {path} " in pathlib.Path("/proc/self/mountinfo").read_text()


def unmount(path):
    if is_mounted(path):
        subprocess.run(["umount", path], check=True)
    if os.path.exists(path):
        os.rmdir(path)


def directory(volume_id):
    return store / "volumes" / volume_id.removeprefix("name=").removesuffix("&v=1")


def create(request):
    name, secrets, parameters = request.text(1), request.map(5), request.map(4)
    require(re.fullmatch(r"[\w-]+", name), StatusCode.INVALID_ARGUMENT, "invalid name")
    require(2 in Message(request.fields[3][0]).fields, StatusCode.INVALID_ARGUMENT, "no block access")
    require(secrets.get("password", "right") == "right", StatusCode.PERMISSION_DENIED, f"wrong: {secrets}")
    shutil.rmtree(directory(name), ignore_errors=True)
    directory(name).mkdir(parents=True)
    directory(name).chmod(0o777)
    context = {"path": f"/{name}", **parameters}
    return field(1, field(2, f"name={name}&v=1") + field(3, context) + topology(5, parameters.get("zone", zone)))


def attach(request):
    require(gluster, StatusCode.INTERNAL, "not advertised")
    return field(1, {"node": request.text(2)})


def stage(request):
    path, context = request.text(3), request.map(6)
    require(directory(request.text(1)).exists(), StatusCode.INTERNAL, "no such directory")
    require("path" in context, StatusCode.INVALID_ARGUMENT, "the volume context is missing")
    require(not gluster or request.map(2) == {"node": node}, StatusCode.FAILED_PRECONDITION, "not attached")
    if is_mounted(path):
        return
    os.makedirs(path, exist_ok=True)
    if gluster:
        options = ["-s", "localhost", "--volfile-id", *gluster, "--subdir-mount", context["path"]]
        subprocess.run(["glusterfs", *options, path], check=True)
    else:
        subprocess.run(["mount", "--bind", directory(request.text(1)), path], check=True)


def publish(request):
    staged, target = request.text(3), request.text(4)
    require(is_mounted(staged), StatusCode.FAILED_PRECONDITION, "not staged")
    if not is_mounted(target):
        subprocess.run(["mount", "--bind", staged, target], check=True)


QUERIES = {
    "GetPluginCapabilities": capabilities(1) if zone == "none" else capabilities(1, 2),
    "ControllerGetCapabilities": capabilities(1, 2) if gluster else capabilities(1),
    "NodeGetCapabilities": capabilities(1),
    "NodeGetInfo": lambda _: field(1, node) + topology(3, zone),
}
OPERATIONS = {
    "CreateVolume": create,
    "DeleteVolume": lambda request: shutil.rmtree(directory(request.text(1)), ignore_errors=True),
    "ControllerPublishVolume": attach,
    "ControllerUnpublishVolume": lambda _: require(gluster, StatusCode.INTERNAL, "not advertised"),
    "NodeStageVolume": stage,
    "NodePublishVolume": publish,
    "NodeUnpublishVolume": lambda request: unmount(request.text(2)),
    "NodeUnstageVolume": lambda request: unmount(request.text(2)),
}


def operate(method, request):
    volume = request.text(1)
    with open(store / "calls", "a") as log:
        print(node, "overlap" if volume in busy else method, volume, file=log)
    require(volume not in busy, StatusCode.ABORTED, "an operation is pending")
    if method == "NodeStageVolume":
        faults[volume] = request.map(6).get("fault")
    fault = store / f"{faults.get(volume)}.{method}"
    busy.add(volume)
    try:
        while fault.exists() and fault.read_text() == "hang":
            time.sleep(0.1)
        if fault.exists():
            return require(fault.read_text() == "skip", StatusCode.UNAVAILABLE, fault.read_text())
        return OPERATIONS[method](request)
    finally:
        busy.remove(volume)


class Handler(grpc.GenericRpcHandler):
    def service(self, details):
        method = details.method.rpartition("/")[2]

        def handle(request, context):
            try:
                return (QUERIES[method](request) if method in QUERIES else operate(method, request)) or b""
            except Refusal as refusal:
                context.abort(*refusal.args)

        return grpc.unary_unary_rpc_method_handler(handle, Message)


server = grpc.server(concurrent.futures.ThreadPoolExecutor(16), [Handler()])
server.add_insecure_port(f"unix:{socket}")
server.start()
server.wait_for_termination()

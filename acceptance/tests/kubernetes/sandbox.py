"""Calls the CRI for a container in a gVisor sandbox, and finally stops it."""

import sys

import grpc
from client import Client, pod_config, until

cri, container = Client("/run/cri.sock"), sys.argv[1]


def error_of(call, **fields):
    try:
        call(container_id=container, **fields)
    except grpc.RpcError as error:
        return error
    raise AssertionError(f"{fields} has succeeded")


assert error_of(cri.ExecSync, cmd=["sh", "-c", "sleep 4321; true"], timeout=5).code() == grpc.StatusCode.DEADLINE_EXCEEDED
until("the command is killed", lambda: b"4321" not in cri.ExecSync(container_id=container, cmd=["ps"]).stdout)
assert "not supported with the runtime other" in error_of(cri.CheckpointContainer, location="/run/a.tar").details()
try:
    cri.RunPodSandbox(config=pod_config("tuned", sysctls={"net.ipv4.tcp_syncookies": "1"}), runtime_handler="other")
    raise AssertionError("the sysctl was ignored")
except grpc.RpcError as error:
    assert "sysctls" in error.details(), error
cri.StopContainer(container_id=container, timeout=60)

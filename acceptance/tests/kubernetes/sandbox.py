"""Calls the CRI for a container in a gVisor sandbox, and finally stops it."""

import sys

import grpc
from client import Client, until

cri, container = Client("/run/cri.sock"), sys.argv[1]


def error_of(call, **fields):
    try:
        call(container_id=container, **fields)
    except grpc.RpcError as error:
        return error
    raise AssertionError(f"{fields} has succeeded")


assert error_of(cri.ExecSync, cmd=["sleep", "4321"], timeout=5).code() == grpc.StatusCode.DEADLINE_EXCEEDED
until("the command is killed", lambda: b"4321" not in cri.ExecSync(container_id=container, cmd=["ps"]).stdout)
assert "not supported with the runtime other" in error_of(cri.CheckpointContainer, location="/run/a.tar").details()
cri.StopContainer(container_id=container, timeout=60)

"""Example volume plugin that stores each volume in a directory. Usage: volume.py SOCKET DIRECTORY [local|global]"""

import os
import shutil
import sys

import plugin

socket, directory, scope = (sys.argv + ["local"])[1:4]


def path(request):
    name = request["Name"]
    if "/" in name or name.startswith("."):
        raise ValueError(f"invalid name {name}")
    return os.path.join(directory, name)


def create(request):
    mode = int((request.get("Opts") or {}).get("mode", "755"), 8)
    os.makedirs(path(request), exist_ok=True)
    os.chmod(path(request), mode)


def describe(request):
    files = len(os.listdir(path(request)))  # Intentionally raises if the volume does not exist.
    return {"Name": request["Name"], "Mountpoint": path(request), "Status": {"files": files}}


os.makedirs(directory, exist_ok=True)
plugin.serve(socket, "VolumeDriver", {
    "VolumeDriver.Capabilities": lambda _: {"Capabilities": {"Scope": scope}},
    "VolumeDriver.Create": create,
    "VolumeDriver.Get": lambda request: {"Volume": describe(request)},
    "VolumeDriver.List": lambda _: {"Volumes": [describe({"Name": name}) for name in os.listdir(directory)]},
    # A real plugin would attach a disk for the first mount ID and detach it after the last unmount.
    "VolumeDriver.Mount": lambda request: {"Mountpoint": path(request)},
    "VolumeDriver.Unmount": lambda _: None,
    "VolumeDriver.Path": lambda request: {"Mountpoint": path(request)},
    "VolumeDriver.Remove": lambda request: shutil.rmtree(path(request)),
})

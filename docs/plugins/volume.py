"""A volume plug-in: each volume is a folder. Usage: volume.py SOCKET FOLDER [local|global]"""

import os
import shutil
import sys

import plugin

socket, folder, scope = (sys.argv + ["local"])[1:4]


def path(request):
    name = request["Name"]
    if "/" in name or name.startswith("."):
        raise ValueError(f"invalid name {name}")
    return os.path.join(folder, name)


def create(request):
    mode = int((request.get("Opts") or {}).get("mode", "755"), 8)
    os.makedirs(path(request), exist_ok=True)
    os.chmod(path(request), mode)


def describe(request):
    files = len(os.listdir(path(request)))  # This fails for a volume that does not exist, as it should.
    return {"Name": request["Name"], "Mountpoint": path(request), "Status": {"files": files}}


os.makedirs(folder, exist_ok=True)
plugin.serve(socket, "VolumeDriver", {
    "VolumeDriver.Capabilities": lambda _: {"Capabilities": {"Scope": scope}},
    "VolumeDriver.Create": create,
    "VolumeDriver.Get": lambda request: {"Volume": describe(request)},
    "VolumeDriver.List": lambda _: {"Volumes": [describe({"Name": name}) for name in os.listdir(folder)]},
    # A real plug-in attaches a disk here, for the first ID, and detaches it after the last.
    "VolumeDriver.Mount": lambda request: {"Mountpoint": path(request)},
    "VolumeDriver.Unmount": lambda _: None,
    "VolumeDriver.Path": lambda request: {"Mountpoint": path(request)},
    "VolumeDriver.Remove": lambda request: shutil.rmtree(path(request)),
})

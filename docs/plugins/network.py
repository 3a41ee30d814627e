"""Example network plugin that creates a bridge per network and a veth pair per endpoint. Usage: network.py SOCKET"""

import json
import subprocess
import sys

import plugin


def ip(line):
    done = subprocess.run(["ip", "-json", *line.split()], capture_output=True, text=True)
    if done.returncode:
        raise OSError(f"ip {line}: {done.stderr}")
    return json.loads(done.stdout or "null")


def bridge(request):
    return "pb" + request["NetworkID"][:12]


def create_network(request):
    ip(f"link add {bridge(request)} up type bridge")
    for subnet in request["IPv4Data"]:
        ip(f"address add {subnet['Gateway']} dev {bridge(request)}")


def create_endpoint(request):
    name = request["EndpointID"][:12]
    ip(f"link add po{name} up master {bridge(request)} type veth peer name pi{name}")


def join(request):
    gateway = ip(f"-4 address show {bridge(request)}")[0]["addr_info"][0]["local"]
    # The daemon moves this interface into the container, renames it to eth0 and assigns its address.
    return {"InterfaceName": {"SrcName": "pi" + request["EndpointID"][:12], "DstPrefix": "eth"}, "Gateway": gateway}


plugin.serve(sys.argv[1], "NetworkDriver", {
    "NetworkDriver.GetCapabilities": lambda _: {"Scope": "local"},
    "NetworkDriver.CreateNetwork": create_network,
    "NetworkDriver.DeleteNetwork": lambda request: ip(f"link delete {bridge(request)}"),
    "NetworkDriver.CreateEndpoint": create_endpoint,
    "NetworkDriver.DeleteEndpoint": lambda request: ip(f"link delete pi{request['EndpointID'][:12]}"),
    "NetworkDriver.Join": join,
    "NetworkDriver.Leave": lambda _: None,
})

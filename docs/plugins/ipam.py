"""Example IPAM plugin that allocates a subnet's addresses in descending order. Usage: ipam.py SOCKET"""

import ipaddress
import sys
import threading

import plugin

pools, lock = {}, threading.Lock()


def request_pool(request):
    with lock:
        free = (f"10.213.{number}.0/24" for number in range(256) if f"10.213.{number}.0/24" not in pools)
        pool = request["Pool"] or next(free)
        if pool in pools:
            raise ValueError(f"{pool} is taken")
        pools[pool] = set()
    return {"PoolID": pool, "Pool": pool}


def request_address(request):
    subnet, taken = ipaddress.ip_network(request["PoolID"]), pools[request["PoolID"]]
    with lock:
        free = (str(subnet[-n]) for n in range(2, subnet.num_addresses) if str(subnet[-n]) not in taken)
        address = request["Address"] or next(free, None)
        if not address or address in taken:
            raise ValueError(f"no such address is free in {subnet}")
        taken.add(address)
    return {"Address": f"{address}/{subnet.prefixlen}"}


def release_pool(request):
    del pools[request["PoolID"]]


plugin.serve(sys.argv[1], "IpamDriver", {
    # State is held only in memory, so ask the daemon to replay existing allocations.
    "IpamDriver.GetCapabilities": lambda _: {"RequiresRequestReplay": True},
    "IpamDriver.GetDefaultAddressSpaces": lambda _: {"LocalDefaultAddressSpace": "here", "GlobalDefaultAddressSpace": "all"},
    "IpamDriver.RequestPool": request_pool,
    "IpamDriver.ReleasePool": release_pool,
    "IpamDriver.RequestAddress": request_address,
    "IpamDriver.ReleaseAddress": lambda request: pools[request["PoolID"]].discard(request["Address"]),
})

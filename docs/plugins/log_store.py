"""Example log plugin that stores lines in memory and serves them to `gantry logs`. Usage: log_store.py SOCKET

    gantry run --log-driver NAME --log-opt cache-disabled=true IMAGE
"""

import collections
import sys
import threading
import time

from plugin import serve

logs, readers = collections.defaultdict(list), {}


def keep(fifo, log):
    with fifo:
        while length := fifo.read(4):
            log.append(length + fifo.read(int.from_bytes(length, "big")))


def start(request):
    container = request["Info"]["ContainerID"]
    readers[container] = threading.Thread(target=keep, args=(open(request["File"], "rb"), logs[container]))
    readers[container].start()


def read(request):
    """Yield the stored messages unchanged. The daemon applies the `Since` and `Until` filters."""
    container, config = request["Info"]["ContainerID"], request["Config"]
    log, is_open = logs[container], True
    sent = 0 if config["Tail"] < 0 else max(len(log) - config["Tail"], 0)
    while is_open:
        is_open = config["Follow"] and container in readers and readers[container].is_alive()
        new = log[sent:]
        sent += len(new)
        yield from new
        time.sleep(0.1 if is_open else 0)


serve(sys.argv[1], "LogDriver", {
    "LogDriver.StartLogging": start,
    "LogDriver.StopLogging": lambda _: None,
    "LogDriver.Capabilities": lambda _: {"Cap": {"ReadLogs": True}},
    "LogDriver.ReadLogs": read,
})

"""Example metrics plugin that writes the node's metrics to a file every second. Usage: metrics.py SOCKET FILE

Run it as a managed plugin: /run/docker/metrics.sock is not available otherwise."""

import os
import socket
import sys
import threading
import time

import plugin

wanted = threading.Event()


def figures():
    with socket.socket(socket.AF_UNIX) as engine:
        engine.connect("/run/docker/metrics.sock")
        engine.sendall(b"GET /metrics HTTP/1.0\r\n\r\n")
        return engine.makefile("rb").read().partition(b"\r\n\r\n")[2]


def copy():
    while wanted.wait():
        try:
            with open(sys.argv[2] + ".new", "wb") as file:
                file.write(figures())
            os.rename(sys.argv[2] + ".new", sys.argv[2])
        except OSError as error:
            print("the engine is away:", error, flush=True)
        time.sleep(1)


threading.Thread(target=copy, daemon=True).start()
plugin.serve(sys.argv[1], "MetricsCollector", {
    "MetricsCollector.StartMetrics": lambda _: wanted.set(),
    "MetricsCollector.StopMetrics": lambda _: wanted.clear(),
})

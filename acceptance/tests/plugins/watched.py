"""Runs an example of docs/guides/plugins.md as it is, notes its calls, and lets it misbehave. Usage: watched.py SCRIPT SOCKET …

Each call is a line in SOCKET.calls. While the file SOCKET.METHOD exists, it says what that call does: `hang` until the file
is gone, `die`, answer with 100 MB (`huge`), or answer with the file's JSON.
"""

import json
import os
import runpy
import sys
import time

del sys.argv[0]
sys.path.insert(0, os.path.dirname(sys.argv[0]))
import plugin

serve = plugin.serve


def huge():
    """The answer comes in pieces. On a busy machine, making it whole takes longer than the daemon waits."""
    yield b'{"More": "'
    for _ in range(1000):
        yield b"x" * 100_000
    yield b'"}'


def watched(socket, method, call):
    def answer(request):
        with open(socket + ".calls", "a") as calls:
            calls.write(json.dumps({"method": method, "request": request}) + "\n")
        path = f"{socket}.{method}"
        fault = open(path).read() if os.path.exists(path) else None
        while fault == "hang" and os.path.exists(path):
            time.sleep(0.01)
        if fault == "die":
            os._exit(1)
        if fault == "huge":
            return huge()
        return call(request) if fault in (None, "hang") else json.loads(fault)

    return answer


plugin.serve = lambda socket, kind, calls: serve(socket, kind, {m: watched(socket, m, c) for m, c in calls.items()})
runpy.run_path(sys.argv[0], run_name="__main__")

"""Shared server for the example plugins: JSON over HTTP on a Unix socket."""

import contextlib
import json
import os
import signal
import socketserver
import types
from http.server import BaseHTTPRequestHandler


def serve(socket, kind, calls):
    """Serve forever. `calls` maps method names to handlers that take a request and return a dict or yield bytes."""
    calls = {"Plugin.Activate": lambda _: {"Implements": [kind]}, **calls}

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            request = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
            call = calls.get(self.path[1:])
            try:
                status, answer = (200, call(request) or {}) if call else (404, {})
            except Exception as error:
                status, answer = 500, {"Err": str(error)}
            self.send_response(status)
            if not isinstance(answer, types.GeneratorType):
                answer = [json.dumps(answer).encode()]
                self.send_header("Content-Length", str(len(answer[0])))
            self.end_headers()
            for piece in answer:
                self.wfile.write(piece)

        def log_message(self, *_):
            pass

    class Server(socketserver.ThreadingUnixStreamServer):
        daemon_threads, request_queue_size = True, 1024

    # A managed plugin runs as PID 1, which ignores SIGTERM unless it installs a handler.
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    os.makedirs(os.path.dirname(socket), exist_ok=True)
    with contextlib.suppress(FileNotFoundError):
        os.unlink(socket)
    Server(socket, Handler).serve_forever()

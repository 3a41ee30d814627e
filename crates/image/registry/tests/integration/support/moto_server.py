"""Serves moto's S3 on a free port of loopback, prints the port, and ends with its input."""

import logging
import os
import sys
import threading

from moto.moto_server.werkzeug_app import create_backend_app
from werkzeug.serving import make_server

logging.getLogger("werkzeug").setLevel(logging.ERROR)
s3, alone = create_backend_app("s3"), threading.Lock()


def application(environ, start_response):
    # moto's objects are not made for threads.
    with alone:
        return list(s3(environ, start_response))


server = make_server("127.0.0.1", 0, application, threaded=True)
threading.Thread(target=server.serve_forever, daemon=True).start()
print(server.server_port, flush=True)
sys.stdin.read()
os._exit(0)

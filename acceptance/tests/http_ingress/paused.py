"""Transfers whose receiver stops reading for a while, as a paused video player or a busy server does."""

import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PAUSE = 100
# More than all buffers on the way can hold.
SIZE = 100 << 20


class Handler(BaseHTTPRequestHandler):
    def respond(self, body):
        self.send_response(200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        self.respond(bytes(SIZE if self.path == "/large" else 0))

    def do_POST(self):
        time.sleep(PAUSE)
        self.respond(b"%d" % len(self.rfile.read(SIZE)))


def visit(address, host):
    curl = ["curl", "-sS", "--noproxy", "*", "-H", f"Host: {host}", f"http://{address}/large"]

    def download(version):
        with subprocess.Popen([*curl, version], stdout=subprocess.PIPE) as client:
            time.sleep(PAUSE)
            return len(client.stdout.read())

    with ThreadPoolExecutor() as pool:
        downloads = pool.map(download, ["--http1.1", "--http2-prior-knowledge"])
        upload = subprocess.run([*curl, "--data-binary", "@-"], input=bytes(SIZE), stdout=subprocess.PIPE)
        sizes = [*downloads, upload.stdout.decode()]
    assert sizes == [SIZE, SIZE, str(SIZE)], sizes


if sys.argv[1] == "serve":
    ThreadingHTTPServer(("0.0.0.0", 80), Handler).serve_forever()
else:
    visit(*sys.argv[2:])

#!/usr/bin/env bash
# Traefik 3.6.12 first lists Docker's containers and then asks for events, without `since`. It lists them again only after an
# event. So a container that starts between the two requests has no route until some other container starts or dies. The same
# holds after each lost connection. Whoever starts Traefik and an application together can meet this on a busy machine.
#
# A small server stands for the daemon, and notes the requests of five seconds.
#
# Seen on 2026-12-30 with conda-forge's package, the last lines of this script:
#   /containers/json
#   /events filters
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --channel conda-forge --prefix "$folder/tree" traefik=3.6.12
cat >daemon.py <<'PYTHON'
import http.server, re, subprocess, threading, time, urllib.parse

class Daemon(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        url = urllib.parse.urlsplit(self.path)
        path = re.sub(r"^/v[0-9.]+", "", url.path)
        self.send_response(200)
        self.send_header("Api-Version", "1.47")
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        if path == "/events":
            print(path, *sorted(urllib.parse.parse_qs(url.query)), flush=True)
            subscribed.set()
            time.sleep(60)
        elif path == "/containers/json":
            print(path, flush=True)
            self.wfile.write(b"[]")
        else:
            self.wfile.write(b"{}")
    do_HEAD = do_GET
    def log_message(self, *_): pass

subscribed, server = threading.Event(), http.server.ThreadingHTTPServer(("127.0.0.1", 0), Daemon)
threading.Thread(target=server.serve_forever, daemon=True).start()
traefik = subprocess.Popen(["tree/bin/traefik", "--entrypoints.web.address=127.0.0.1:0", "--global.checknewversion=false",
                            f"--providers.docker.endpoint=tcp://127.0.0.1:{server.server_port}"], stdout=subprocess.DEVNULL)
subscribed.wait(60)
time.sleep(5)
traefik.kill()
PYTHON
python3 daemon.py | tee seen
[ "$(cat seen)" = $'/containers/json\n/events filters' ]

#!/usr/bin/env python3
"""Example log plugin that prints each line as JSON. Select it with `--log-driver prefix --log-opt prefix=WORD`."""
import http.server, json, os, signal, socketserver, sys, threading

def varint(data):
    byte = next(data)
    return byte if byte < 128 else byte & 127 | varint(data) << 7

def fields(message):  # Protobuf fields: 1 = stream, 2 = timestamp in nanoseconds, 3 = line.
    data, found = iter(message), {}
    for key in data:
        number = varint(data)
        found[key >> 3] = bytes(next(data) for _ in range(number)) if key & 7 == 2 else number
    return found

def read(fifo, info):
    while length := fifo.read(4):
        entry = fields(fifo.read(int.from_bytes(length, "big")))
        line = {"tag": info["Config"]["prefix"], "name": info["ContainerName"], "stream": entry[1].decode(),
                "time": entry[2] / 1e9, "text": entry.get(3, b"").decode(errors="replace")}
        os.write(1, json.dumps(line).encode() + b"\n")
    fifo.close()

class Plugin(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        request, answer = json.loads(self.rfile.read(int(self.headers["Content-Length"])) or "{}"), {}
        if self.path == "/Plugin.Activate":
            answer = {"Implements": ["LogDriver"]}
        elif self.path == "/LogDriver.StartLogging" and "prefix" not in request["Info"]["Config"]:
            answer = {"Err": "the option prefix is missing"}
        elif self.path == "/LogDriver.StartLogging":
            threading.Thread(target=read, args=(open(request["File"], "rb"), request["Info"])).start()
        elif self.path == "/LogDriver.StopLogging":  # The reader thread exits when the FIFO is closed.
            os.write(1, json.dumps({"tag": "stopped", "text": request["File"]}).encode() + b"\n")
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())

    def log_message(self, *_): pass

signal.signal(signal.SIGTERM, lambda *_: os._exit(0))  # A managed plugin is PID 1, which ignores SIGTERM by default.
path = sys.argv[1] if sys.argv[1:] else "/run/docker/plugins/prefix.sock"
os.makedirs(os.path.dirname(path), exist_ok=True)
if os.path.exists(path):
    os.remove(path)
socketserver.ThreadingUnixStreamServer(path, Plugin).serve_forever()

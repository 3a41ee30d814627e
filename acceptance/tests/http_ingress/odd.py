"""A server that records which requests reach it. It reads them as liberally as any server does, so it sees whatever a
proxy lets through. It also runs nginx and haproxy, each in front of such a server."""

import re
import socket
import subprocess
import sys
import threading
import time

HOST = "odd.example"
NGINX = """
daemon off; user root; pid /nginx.pid; error_log /nginx.log;
events {}
http { access_log off; server { listen 8091; location / {
    proxy_pass http://127.0.0.1:8081; proxy_http_version 1.1; proxy_set_header Host $host; } } }
"""
HAPROXY = """
defaults
    mode http
    timeout connect 5s
    timeout client 5s
    timeout server 5s
frontend door
    bind :8092
    default_backend service
backend service
    server one 127.0.0.1:8082
"""
LINE, END = re.compile(rb"\r?\n"), re.compile(rb"\r?\n\r?\n")


class Record:
    """The requests that a server has got since it was asked."""

    def __init__(self, port):
        self.seen = []
        self.begun = {}
        self.listener = socket.create_server(("0.0.0.0", port), backlog=100)
        threading.Thread(target=self.accept).start()

    def accept(self):
        while True:
            threading.Thread(target=self.serve, args=[self.listener.accept()[0]], daemon=True).start()

    def serve(self, connection):
        try:
            while data := connection.recv(1 << 16):
                self.begun[connection] = self.begun.get(connection, b"") + data
                while request := read(self.begun[connection]):
                    text, self.begun[connection] = request
                    connection.sendall(self.answer(text))
        except ValueError as error:
            self.seen.append(f"a request without a length: {error}")
        except OSError:
            pass
        finally:
            self.begun.pop(connection, None)

    def answer(self, text):
        told = ""
        if text == "GET /record 0":
            # A proxy closes its connection when a client breaks off. What stays would begin somebody's next request.
            patience = time.monotonic() + 1
            while (left := [data for data in list(self.begun.values()) if data]) and time.monotonic() < patience:
                time.sleep(0.01)
            left = [f"the beginning {data}" for data in left]
            told, self.seen = ", ".join(self.seen + left), []
        else:
            self.seen.append(text)
        return f"HTTP/1.1 200 OK\r\nContent-Length: {len(told)}\r\n\r\n{told}".encode()


def read(data):
    """The first request and the bytes behind it, or None if it is not complete."""
    data = data.lstrip(b"\r\n")
    if not (end := END.search(data)):
        return None
    first, *lines = LINE.split(data[: end.start()])
    rest = data[end.end() :]
    pairs = [line.partition(b":")[::2] for line in lines]

    def values(wanted):
        return [value.strip().lower() for name, value in pairs if name.strip().lower() == wanted]

    hosts, lengths, codings = map(values, [b"host", b"content-length", b"transfer-encoding"])
    if codings:
        body = chunks(rest)
    else:
        length = int(lengths[0]) if lengths else 0
        body = (length, rest[length:]) if len(rest) >= length else None
    if body is None:
        return None
    length, rest = body
    told = [*first.split()[:2], str(length).encode()]
    if hosts != [HOST.encode()]:
        told += [b"for", b" and ".join(hosts)]
    if len(lengths + codings) > 1:
        told += [b"with two lengths"]
    return b" ".join(told).decode("latin-1"), rest


def chunks(data):
    length = 0
    while line := LINE.search(data):
        size = int(data[: line.start()].partition(b";")[0], 16)
        data = data[line.end() :]
        if size == 0:
            end = END.search(b"\r\n" + data)
            return (length, data[end.end() - 2 :]) if end else None
        length += size
        data = data[size:].removeprefix(b"\r").removeprefix(b"\n")
    return None


def run(command, name, config):
    with open(name, "w") as file:
        file.write(config)
    subprocess.Popen([*command, name])


if sys.argv[1] == "serve":
    Record(80)
else:
    Record(8081)
    Record(8082)
    run(["nginx", "-c"], "/nginx.conf", NGINX)
    run(["haproxy", "-db", "-f"], "/haproxy.cfg", HAPROXY)

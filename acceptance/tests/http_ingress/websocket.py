"""A WebSocket server that says who it is and then echoes, and a client with a connection to each of two."""

import contextlib
import os
import socket
import sys

from websockets.sync.client import connect
from websockets.sync.server import serve

SIZE = 1_000_000


def echo(connection):
    connection.send(socket.gethostname())
    for message in connection:
        connection.send(message)


def exchange(connection):
    for message in ["é" * (SIZE // 2), os.urandom(SIZE)]:
        connection.send(message)
        # A text comes back as a text, and bytes as bytes.
        assert connection.recv(timeout=10) == message, "another message came back"


def visit(address, host):
    with contextlib.ExitStack() as open_ones:
        connections = {}
        while len(connections) < 2:
            way = socket.create_connection((address, 80))
            connection = open_ones.enter_context(connect(f"ws://{host}/", sock=way, compression=None))
            connections[connection.recv(timeout=10)] = connection
        for connection in connections.values():
            exchange(connection)
        print(*connections, flush=True)
        # The other server has ended by now.
        exchange(connections[sys.stdin.readline().strip()])


if sys.argv[1] == "serve":
    serve(echo, "0.0.0.0", 80, compression=None).serve_forever()
else:
    visit(*sys.argv[2:])

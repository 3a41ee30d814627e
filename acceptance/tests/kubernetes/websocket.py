"""Sends a message to a streaming URL of the API server with the WebSocket protocol v4.channel.k8s.io.

Usage: websocket.py PATH TEXT. The text goes to channel 0. Prints what each channel received, as JSON.
"""
import json
import socket
import ssl
import sys

path, text = sys.argv[1:]
context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
context.check_hostname = False
context.verify_mode = ssl.CERT_NONE
connection = context.wrap_socket(socket.create_connection(("127.0.0.1", 6443), timeout=120))
connection.sendall(
    f"GET {path} HTTP/1.1\r\nHost: test\r\nAuthorization: Bearer test\r\nConnection: Upgrade\r\n"
    "Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
    "Sec-WebSocket-Protocol: v4.channel.k8s.io\r\n\r\n".encode()
)
reader = connection.makefile("rb")
head = b""
while (line := reader.readline()).strip():
    head += line
assert head.startswith(b"HTTP/1.1 101") and b"v4.channel.k8s.io" in head, head

# A binary frame whose mask is zero.
message = b"\0" + text.encode()
connection.sendall(bytes([0x82, 0x80 | len(message), 0, 0, 0, 0]) + message)
channels = {}
while (header := reader.read(2)) and header[0] & 15 != 8:
    length = header[1]
    if length >= 126:
        length = int.from_bytes(reader.read(2 if length == 126 else 8), "big")
    payload = reader.read(length)
    if header[0] & 15 == 2 and payload[1:]:
        channels[payload[0]] = channels.get(payload[0], "") + payload[1:].decode("latin-1")
print(json.dumps(channels))

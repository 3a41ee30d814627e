"""Sends the same generated requests through Gantry, Traefik and Caddy, and compares what arrives at both ends.

    differential.py serve                               the backend, on port 80
    differential.py visit ADDRESS:PORT TRAEFIK CADDY    the client, which also runs the other two proxies

The host http1.example is routed to the backend over HTTP/1.1, and http2.example over HTTP/2. The responses for
compress.example are compressed. A request carries the seed
from which it was generated, and the backend generates its response from the same seed.
"""

import collections
import contextlib
import gzip
import itertools
import json
import random
import socket
import subprocess
import sys
import tempfile
import threading
import time
import zlib
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import unquote_to_bytes

import h2.config
import h2.connection
import h2.events
import h2.exceptions
import h2.settings
import zstandard

SEEDS = range(300)
TIMEOUT = 20

# The accepted differences. Each predicate takes a `Difference`, and each must match at least once.
JUSTIFIED = {
    "a client could spoof the headers that describe it": lambda d: (
        d.aspect in ("request header forwarded", "request header x_forwarded_for") and d.gantry is None
    ),
    "some HTTP/1.1 clients mistake an interim response for the final one (RFC 8297, 3)": lambda d: (
        d.aspect == "interim responses" and d.client == 1 and d.gantry is None
    ),
    "HTTP/1.1 clients get trailers only if they accept them and the backend declares them (RFC 9110, 6.5)": lambda d: (
        d.aspect.startswith("response trailer")
        and d.client == 1
        and not (d.request.get("te") and d.response.get("trailer"))
    ),
    "characters that are invalid in a query are percent-encoded": lambda d: (
        d.aspect == "query" and '"' in d.request.target and decoded(d.gantry) == decoded(d.others)
    ),
    "the path is forwarded as the client sent it, whereas Go encodes it again": lambda d: (
        d.aspect == "path" and decoded(d.gantry) == decoded(d.others) and set(d.gantry) & set("|{\xc3")
    ),
}

Difference = collections.namedtuple("Difference", "aspect gantry others client request response")

# Text is Latin-1 throughout, so that a character is a byte.
SEGMENTS = [
    *["a", "index.html", "v1.2", ".well-known", "a..b", "...", "main...feature%2Fx", "app%2F%5B...slug%5D.tsx", "%2f"],
    *["a%20b", "%C3%A9", "%E9", "\xc3\xa9", "%25", "%3F", "%23", "%7Eann", "a;v=1", "@scope", "a:b", "(x)*!$&'+,="],
    *["[1]", "a|b", "{x}", "a%5Cb", "", "x" * 3000],
]
QUERIES = [
    *["", "?", "?a=1&a=2", "?b=2&a=1", "?a=%20+%2B", "?a[]=1", "?to=http://b.example/../?x", "?a={1}|^`\\", "?a"],
    *["?q=\xc3\xa9", "?q=%E9", '?q="a"&r=<b>', "?q=" + "x" * 20_000],
]
COMMON_HEADERS = [
    [("api_key", "1")],
    [("x.dotted!#$%&'*+^`|~", "1")],
    [("x-empty", "")],
    [("x-repeated", "b"), ("x-repeated", "a")],
    [("x-text", 'caf\xc3\xa9 \xe9\t"a,  b"')],
    [("x-large", "x" * 70_000)],
    [(f"x-{number}", "1") for number in range(150)],
    [("cache-control", "no-cache, no-transform")],
    [("content-encoding", "br")],
]
REQUEST_HEADERS = [
    [("cookie", "a=1; b=2")],
    [("authorization", "Bearer abc")],
    [("proxy-authorization", "Basic YTpi")],
    [("range", "bytes=0-9,20-"), ("if-range", '"v1"')],
    [("if-none-match", 'W/"v1"')],
    [("origin", "https://b.example")],
    [("te", "trailers")],
    [("forwarded", "for=192.0.2.1"), ("x_forwarded_for", "192.0.2.1")],
]
RESPONSE_HEADERS = [
    [("set-cookie", "a=1; Expires=Wed, 21 Oct 2099 07:28:00 GMT"), ("set-cookie", "b=2")],
    [("location", "http://b.example/a b")],
    [("www-authenticate", "Basic"), ("www-authenticate", "Bearer")],
    [("etag", '"v1"'), ("vary", "*")],
    [("accept-ranges", "bytes"), ("content-range", "bytes 0-9/*")],
]
HTTP1_HEADERS = [[("connection", "x-hop"), ("x-hop", "1")], [("keep-alive", "timeout=5")]]


@dataclass
class Message:
    method: str = ""
    target: str = ""
    status: int = 0
    headers: list = field(default_factory=list)
    body: bytes = b""
    trailers: list = field(default_factory=list)
    # Whether the body is sent without a length.
    streamed: bool = False
    interim: list = field(default_factory=list)

    def get(self, wanted):
        return next((value for name, value in self.headers if name == wanted), None)


def decoded(text):
    return unquote_to_bytes(text.encode("latin-1"))


def fill(message, rng, groups, version, has_body):
    for group in COMMON_HEADERS + groups + (HTTP1_HEADERS if version == 1 else []):
        if rng.random() < (0.03 if len(str(group)) > 1000 else 0.25):
            message.headers += group
    if has_body:
        message.body = rng.randbytes(rng.choice([0, 1, 3, 1000, 16_384, 200_000]))
        message.streamed = rng.random() < 0.5
        message.headers.append(("content-type", rng.choice(["application/json", "text/event-stream"])))
        if not message.streamed:
            message.headers.append(("content-length", str(len(message.body))))
        elif rng.random() < 0.5:
            message.trailers = [("x-checksum", "abc")]
            message.headers += rng.choice([[], [("trailer", "X-Checksum")]])
    return message


def generate_request(seed, version, host):
    rng = random.Random(f"request {seed}")
    method = rng.choice(["GET", "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "PROPFIND", "QUERY"])
    target = "/" + "/".join(rng.choices(SEGMENTS, k=rng.randrange(4))) + rng.choice(QUERIES)
    host += rng.choice(["", ":8080"])
    headers = [("host", host), ("x-seed", str(seed)), ("user-agent", "test"), ("accept-encoding", "br")]
    has_body = method != "HEAD" and rng.random() < 0.6
    return fill(Message(method, target, headers=headers), rng, REQUEST_HEADERS, version, has_body)


def generate_response(seed, version, method):
    rng = random.Random(f"response {seed}")
    status = rng.choice([200, 200, 200, 201, 204, 206, 207, 299, 301, 304, 401, 404, 416, 500, 503, 599])
    response = Message(status=status, headers=[("date", "Thu, 01 Jan 2026 00:00:00 GMT")])
    response.interim = [103] if rng.random() < 0.1 else []
    fill(response, rng, RESPONSE_HEADERS, version, status not in (204, 304))
    if method == "HEAD":
        response.body, response.trailers, response.streamed = b"", [], False
        response.headers = [header for header in response.headers if header[0] != "trailer"]
    return response


def generate_text(seed):
    """Returns a response that may be worth compressing."""
    rng = random.Random(f"text {seed}")
    kinds = ["text/html; charset=utf-8", "application/json", "image/svg+xml", "text/css", "text/event-stream"]
    headers = [("content-type", rng.choice(kinds)), ("etag", '"v1"')]
    body = b"".join(b"line %d\n" % rng.randrange(99) for _ in range(rng.choice([5, 500, 50_000])))
    status, streamed = rng.choice([200, 200, 200, 404, 500]), len(body) > 1024 and rng.random() < 0.5
    headers += rng.choice([[], [], [], [("content-encoding", "br")]])
    headers += [] if streamed else [("content-length", str(len(body)))]
    return Message(status=status, headers=headers, body=body, streamed=streamed)


class Http1:
    def __init__(self, connection, is_client):
        self.socket, self.file, self.is_client = connection, connection.makefile("rb"), is_client
        self.method = None

    def send(self, message):
        def section(first, fields):
            return "\r\n".join([first, *(f"{name}: {value}" for name, value in fields), "", ""]).encode("latin-1")

        self.method = message.method
        first = f"{message.method} {message.target} HTTP/1.1" if self.is_client else f"HTTP/1.1 {message.status} X"
        data = b"".join(section(f"HTTP/1.1 {status} X", []) for status in message.interim)
        if message.streamed:
            data += section(first, [*message.headers, ("transfer-encoding", "chunked")])
            for chunk in filter(None, [message.body[:2], message.body[2:]]):
                data += b"%x\r\n%s\r\n" % (len(chunk), chunk)
            data += section("0", message.trailers)
        else:
            data += section(first, message.headers) + message.body
        self.socket.sendall(data)

    def line(self):
        if not (line := self.file.readline()):
            raise ConnectionError("closed")
        return line.decode("latin-1").removesuffix("\r\n")

    def fields(self):
        pairs = (line.split(":", 1) for line in iter(self.line, ""))
        return [(name.lower(), value.strip(" ")) for name, value in pairs]

    def receive(self):
        first, message = self.line().split(" "), Message(headers=self.fields())
        if self.is_client:
            message.status = int(first[1])
            if message.status < 200:
                final = self.receive()
                final.interim.insert(0, message.status)
                return final
            if self.method == "HEAD" or message.status in (204, 304):
                return message
        else:
            message.method, message.target = first[:2]
        if message.get("transfer-encoding"):
            while size := int(self.line(), 16):
                message.body += self.file.read(size + 2)[:-2]
            message.trailers = self.fields()
        else:
            message.body = self.file.read(int(message.get("content-length") or (-1 if self.is_client else 0)))
        return message


class Http2:
    """An HTTP/2 connection with one stream at a time."""

    def __init__(self, connection, is_client):
        self.socket, self.is_client, self.stream, self.events = connection, is_client, 1, []
        self.h2 = h2.connection.H2Connection(h2.config.H2Configuration(is_client, header_encoding="latin-1"))
        del self.h2.local_settings[h2.settings.SettingCodes.MAX_HEADER_LIST_SIZE]
        self.h2.decoder.max_header_list_size = 1 << 20
        # The library's Huffman coding takes quadratic time.
        encode = self.h2.encoder.encode
        self.h2.encoder.encode = lambda headers: encode(headers, huffman=False)
        self.h2.initiate_connection()

    def exchange_frames(self):
        self.socket.sendall(self.h2.data_to_send())
        if not (data := self.socket.recv(1 << 16)):
            raise ConnectionError("closed")
        self.events += self.h2.receive_data(data)

    def send(self, message):
        def send_fields(fields, end):
            self.h2.send_headers(self.stream, [(name, value.encode("latin-1")) for name, value in fields], end)

        for status in message.interim:
            send_fields([(":status", str(status))], False)
        first = {":method": message.method, ":scheme": "http", ":authority": message.get("host"), ":path": message.target}
        first = first if self.is_client else {":status": str(message.status)}
        body = message.body
        headers = [header for header in message.headers if header[0] != "host"]
        send_fields([*first.items(), *headers], not (body or message.streamed))
        while body:
            if size := min(self.h2.local_flow_control_window(self.stream), 16_384):
                self.h2.send_data(self.stream, body[:size], len(body) <= size and not message.streamed)
                body = body[size:]
            else:
                self.exchange_frames()
        if message.trailers:
            send_fields(message.trailers, True)
        elif message.streamed:
            self.h2.end_stream(self.stream)
        self.socket.sendall(self.h2.data_to_send())

    def receive(self):
        message = Message()
        while True:
            while not self.events:
                self.exchange_frames()
            match event := self.events.pop(0):
                case h2.events.RequestReceived() | h2.events.ResponseReceived():
                    self.stream, first = event.stream_id, dict(event.headers)
                    message.method, message.target = first.get(":method"), first.get(":path")
                    message.status = int(first.get(":status", 0))
                    headers = [("host" if name == ":authority" else name, value) for name, value in event.headers]
                    message.headers = [header for header in headers if not header[0].startswith(":")]
                case h2.events.InformationalResponseReceived():
                    message.interim.append(int(dict(event.headers)[":status"]))
                case h2.events.DataReceived():
                    message.body += event.data
                    self.h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                case h2.events.TrailersReceived():
                    message.trailers = event.headers
                case h2.events.StreamEnded():
                    return message
                case h2.events.StreamReset() if self.is_client:
                    raise ConnectionError("stream reset")


PROTOCOLS = {1: Http1, 2: Http2}


def aspects(side, message):
    """Returns the parts of a message that are compared. Each hop chooses its own framing, so that is left out."""
    found = {f"{side} body": [len(message.body), zlib.crc32(message.body)]}
    for kind, fields in [("header", message.headers), ("trailer", message.trailers)]:
        for name, value in fields:
            if name not in ("connection", "transfer-encoding", "content-length", "trailer"):
                found.setdefault(f"{side} {kind} {name}", []).append(value)
    return found


def serve(listener):
    received = {}

    def handle(connection):
        with connection, contextlib.suppress(OSError):
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            version = 2 if connection.recv(3, socket.MSG_PEEK | socket.MSG_WAITALL) == b"PRI" else 1
            peer = PROTOCOLS[version](connection, is_client=False)
            while request := peer.receive():
                if seed := request.get("x-seed"):
                    path, mark, query = request.target.partition("?")
                    received.update(aspects("request", request), method=request.method, path=path, query=mark + query)
                    received.update(version=version, length=request.body and request.get("content-length") or None)
                    peer.send(generate_response(seed, version, request.method))
                elif seed := request.get("x-text-seed"):
                    peer.send(generate_text(seed))
                else:
                    report = json.dumps(received).encode()
                    received.clear()
                    peer.send(Message(status=200, body=report, streamed=True))

    while True:
        threading.Thread(target=handle, args=[listener.accept()[0]], daemon=True).start()


def call(address, version, request):
    with socket.create_connection(address, TIMEOUT) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        peer = PROTOCOLS[version](connection, is_client=True)
        peer.send(request)
        return peer.receive()


def last_request(address, host="http1.example"):
    return json.loads(call(address, 1, Message("GET", "/", headers=[("host", host)])).body)


def observe(address, version, request):
    try:
        response = call(address, version, request)
        seen = {**aspects("response", response), "status": response.status}
        seen["interim responses"] = response.interim or None
        if response.body or request.method == "HEAD":
            seen["response length"] = response.get("content-length")
    except (OSError, h2.exceptions.H2Error) as error:
        seen = {"status": repr(error)}
    seen.update(last_request(address))
    # The client has another address toward Gantry's node.
    seen["request header x-forwarded-for"] = len(seen.get("request header x-forwarded-for", []))
    return seen


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def start_others(stack, traefik, caddy):
    """Starts Traefik and Caddy in front of a local backend, and returns their addresses."""
    listener = socket.create_server(("127.0.0.1", 0))
    threading.Thread(target=serve, args=[listener], daemon=True).start()
    port = listener.getsockname()[1]
    urls = {"http1": f"http://127.0.0.1:{port}", "http2": f"h2c://127.0.0.1:{port}"}
    home, ports = Path(stack.enter_context(tempfile.TemporaryDirectory())), [free_port(), free_port()]
    routers = {name: {"rule": f"Host(`{name}.example`)", "service": name} for name in urls}
    services = {name: {"loadBalancer": {"servers": [{"url": url}]}} for name, url in urls.items()}
    routers["compress"] = {"rule": "Host(`compress.example`)", "service": "http1", "middlewares": ["compress"]}
    middlewares = {"compress": {"compress": {"encodings": ["zstd", "gzip"]}}}
    routes = {"routers": routers, "services": services, "middlewares": middlewares}
    (home / "routes.yml").write_text(json.dumps({"http": routes}))
    options = "{\n admin off\n default_bind 127.0.0.1\n servers {\n protocols h1 h2c\n }\n}\n"
    sites = [f"http://{name}.example:{ports[1]} {{\n reverse_proxy {url}\n}}\n" for name, url in urls.items()]
    sites.append(f"http://compress.example:{ports[1]} {{\n encode zstd gzip\n reverse_proxy {urls['http1']}\n}}\n")
    (home / "Caddyfile").write_text(options + "".join(sites))
    flags = [f"--entrypoints.web.address=127.0.0.1:{ports[0]}", f"--providers.file.filename={home}/routes.yml"]
    for command in [[traefik, "--global.checknewversion=false", *flags], [caddy, "run"]]:
        quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        stack.callback(stack.enter_context(subprocess.Popen(command, cwd=home, env={"HOME": home}, **quiet)).kill)
    return [("127.0.0.1", port) for port in ports]


def wait_for(address):
    deadline = time.monotonic() + 60
    while True:
        try:
            return last_request(address), last_request(address, "http2.example")
        except (OSError, ValueError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.05)


def compare(proxies):
    justified, failures, forwarded = collections.Counter(), collections.defaultdict(list), 0
    cases = list(itertools.product(SEEDS, PROTOCOLS, PROTOCOLS))
    for seed, client, backend in cases:
        request = generate_request(seed, client, f"http{backend}.example")
        response = generate_response(seed, backend, request.method)
        gantry, traefik, caddy = (observe(proxy, client, request) for proxy in proxies)
        if not all((seen["status"], seen.get("version")) == (response.status, backend) for seen in (traefik, caddy)):
            continue
        forwarded += 1
        for aspect in {*gantry, *traefik} if gantry["status"] == response.status else ["status"]:
            if gantry.get(aspect) != traefik.get(aspect) == caddy.get(aspect):
                d = Difference(aspect, gantry.get(aspect), traefik.get(aspect), client, request, response)
                reasons = [reason for reason, applies in JUSTIFIED.items() if applies(d)]
                justified.update(reasons)
                if not reasons:
                    example = f"seed {seed}: Gantry {d.gantry!r:.80}, the others {d.others!r:.80}"
                    failures[f"{aspect}, HTTP/{client} to HTTP/{backend}"].append(example)
    print(f"Traefik and Caddy forwarded {forwarded} of {len(cases)} requests:", json.dumps(justified, indent=2))
    report = [f"{kind} ({len(examples)} times): {examples[0]}" for kind, examples in sorted(failures.items())]
    assert not report, "\n".join(["unjustified differences:", *report])
    assert forwarded > 0.9 * len(cases), "too few requests were compared"
    assert set(justified) == set(JUSTIFIED), f"no longer needed: {set(JUSTIFIED) - set(justified)}"


def compare_compression(proxies):
    """Where Traefik and Caddy choose the same encoding, so does Gantry. It only leaves event streams alone."""
    decoders = {"gzip": gzip.decompress, "zstd": lambda data: zstandard.decompress(data, 1 << 20)}
    accepted = ["gzip", "zstd", "gzip, deflate, zstd", "zstd;q=0.5, gzip", "gzip;q=0", "identity", "deflate"]
    agreed = collections.Counter()
    for seed, client in itertools.product(SEEDS, PROTOCOLS):
        headers = [("host", "compress.example"), ("x-text-seed", str(seed))]
        request = Message("GET", "/", headers=[*headers, ("accept-encoding", accepted[seed % len(accepted)])])
        original, responses = generate_text(seed), [call(proxy, client, request) for proxy in proxies]
        gantry, traefik, caddy = encodings = [response.get("content-encoding") for response in responses]
        for response, encoding in zip(responses, encodings):
            assert (response.status, decoders.get(encoding, bytes)(response.body)) == (original.status, original.body), seed
        if original.get("content-type") == "text/event-stream":
            assert gantry == original.get("content-encoding"), seed
        elif traefik == caddy:
            assert gantry == traefik, f"seed {seed}: {encodings}"
            assert gantry not in decoders or responses[0].get("vary") == "Accept-Encoding", seed
            agreed[gantry] += 1
    print("Traefik and Caddy agreed on these encodings:", agreed)
    assert all(agreed[encoding] > 20 for encoding in [None, "gzip", "zstd", "br"]), agreed


def check_shared_connection(gantry):
    """Repeats targets that need encoding among other fields of the HPACK table, as a load balancer does."""
    rng = random.Random("shared connection")
    with socket.create_connection(gantry, TIMEOUT) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        peer = Http2(connection, is_client=True)
        for peer.stream in range(1, 400, 2):
            query = "?q=" + rng.choice('a"<') * rng.choice([1, 2, 300, 1500])
            name, value = f"x-{rng.randrange(4)}", "v" * rng.choice([1, 2, 500])
            peer.send(Message("GET", "/" + query, headers=[("host", "http1.example"), ("x-seed", "0"), (name, value)]))
            peer.receive()
            seen = last_request(gantry)
            assert (decoded(seen["query"]), seen[f"request header {name}"]) == (query.encode(), [value]), seen


def visit(gantry, traefik, caddy):
    with contextlib.ExitStack() as stack:
        proxies = [tuple(gantry.split(":")), *start_others(stack, traefik, caddy)]
        for proxy in proxies:
            wait_for(proxy)
        check_shared_connection(proxies[0])
        compare(proxies)
        compare_compression(proxies)


if sys.argv[1] == "serve":
    serve(socket.create_server(("0.0.0.0", 80)))
else:
    visit(*sys.argv[2:])

"""A gRPC server with a method of each kind, and a client that calls them all."""

import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import grpc

LARGE = bytes(1_000_000)
given_up = threading.Event()


def count(request, _):
    for number in range(int(request)):
        yield str(number).encode()


def refuse(_, context):
    context.set_trailing_metadata([("left", "0")])
    context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "all apples are sold")


def hang(_, context):
    context.add_callback(given_up.set)
    yield b""
    given_up.wait(30)


def is_given_up(*_):
    seen = given_up.wait(5)
    given_up.clear()
    return str(seen).encode()


def sleep(request, _):
    time.sleep(int(request))
    return request


METHODS = {
    "Sleep": grpc.unary_unary_rpc_method_handler(sleep),
    "Echo": grpc.unary_unary_rpc_method_handler(lambda request, _: request),
    "Count": grpc.unary_stream_rpc_method_handler(count),
    "Talk": grpc.stream_stream_rpc_method_handler(lambda requests, _: requests),
    "Refuse": grpc.unary_unary_rpc_method_handler(refuse),
    "TimeLeft": grpc.unary_unary_rpc_method_handler(lambda _, context: str(context.time_remaining()).encode()),
    "Hang": grpc.unary_stream_rpc_method_handler(hang),
    "IsGivenUp": grpc.unary_unary_rpc_method_handler(is_given_up),
}


def serve():
    server = grpc.server(ThreadPoolExecutor())
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("shop.Calls", METHODS)])
    server.add_insecure_port("0.0.0.0:50051")
    server.start()
    server.wait_for_termination()


def failure(call):
    try:
        call()
    except grpc.RpcError as error:
        return error
    raise AssertionError("the call succeeded")


def stay_silent(method, seconds):
    def messages():
        yield b"before"
        time.sleep(seconds)
        yield b"after"

    call = method("unary_unary", "Sleep").future(b"%d" % seconds, timeout=seconds + 60)
    assert list(method("stream_stream", "Talk")(messages(), timeout=seconds + 60)) == [b"before", b"after"]
    assert int(call.result()) == seconds


def visit(address, host, certificate=None, silence=None):
    options = [("grpc.default_authority", host)]
    if certificate:
        with open(certificate, "rb") as file:
            trusted = grpc.ssl_channel_credentials(file.read())
        options.append(("grpc.ssl_target_name_override", host))
        channel = grpc.secure_channel(f"{address}:443", trusted, options)
    else:
        channel = grpc.insecure_channel(f"{address}:80", options)

    def method(kind, name):
        return getattr(channel, kind)(f"/shop.Calls/{name}")

    if silence:
        stay_silent(method, int(silence))

    echo = method("unary_unary", "Echo")
    assert echo(LARGE, timeout=10) == LARGE

    assert list(method("unary_stream", "Count")(b"1000", timeout=10)) == [str(n).encode() for n in range(1000)]

    # Each message is sent when the one before has come back.
    turn = threading.Semaphore()

    def messages():
        for number in range(100):
            turn.acquire()
            yield str(number).encode()

    heard = 0
    for answer in method("stream_stream", "Talk")(messages(), timeout=10):
        assert answer == str(heard).encode()
        heard += 1
        turn.release()
    assert heard == 100

    error = failure(lambda: method("unary_unary", "Refuse")(b"", timeout=10))
    assert (error.code(), error.details()) == (grpc.StatusCode.RESOURCE_EXHAUSTED, "all apples are sold")
    assert ("left", "0") in error.trailing_metadata()

    left = float(method("unary_unary", "TimeLeft")(b"", timeout=10))
    assert 5 < left < 11, f"the server has {left} seconds"
    call = method("unary_stream", "Hang")(b"", timeout=0.5)
    error = failure(lambda: list(call))
    assert error.code() == grpc.StatusCode.DEADLINE_EXCEEDED
    assert method("unary_unary", "IsGivenUp")(b"", timeout=10) == b"True"

    call = method("unary_stream", "Hang")(b"")
    next(call)
    call.cancel()
    assert method("unary_unary", "IsGivenUp")(b"", timeout=10) == b"True", "the server was not told"


if sys.argv[1] == "serve":
    serve()
else:
    visit(*sys.argv[2:])

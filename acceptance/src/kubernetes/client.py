"""A client of the CRI. Its messages are generated from the api.proto in the same directory.

Methods have the names of the RPCs, and take the fields of the request as keyword arguments.
"""

import tempfile
import time
import uuid
from pathlib import Path

import grpc
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from grpc_tools import protoc

HERE = Path(__file__).parent
REGISTRY = "10.77.0.1:5000"
IMAGE = f"{REGISTRY}/busybox:1"
TIMEOUT = 120


def load(name):
    """Compiles a .proto file and returns its descriptor."""
    with tempfile.NamedTemporaryFile() as output:
        assert protoc.main(["protoc", f"-I{HERE}", f"--descriptor_set_out={output.name}", name]) == 0
        (file,) = descriptor_pb2.FileDescriptorSet.FromString(output.read()).file
    return descriptor_pool.DescriptorPool().AddSerializedFile(file.SerializeToString())


def methods(file):
    return {it.name: it for service in file.services_by_name.values() for it in service.methods}


API = load("api.proto")


def until(what, ask):
    """Returns the first true result of a function."""
    deadline = time.monotonic() + TIMEOUT
    while not (result := ask()):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.02)
    return result


def pod_config(name, sysctls=None, namespaces=None, **fields):
    """Returns a pod's configuration, with the kubelet's defaults."""
    namespaces = {"pid": "CONTAINER", **(namespaces or {})}
    return {
        "metadata": {"name": name, "namespace": "default", "uid": str(uuid.uuid4())},
        "hostname": "" if namespaces.get("network") == "NODE" else name,
        "log_directory": f"/var/log/pods/{name}",
        "dns_config": {"servers": ["10.96.0.10"]},
        "linux": {
            "cgroup_parent": f"/kubepods/{name}",
            "sysctls": sysctls,
            "security_context": {"namespace_options": namespaces, "seccomp": {}},
        },
        **fields,
    }


class Client:
    def __init__(self, socket):
        # The kubelet sends this authority. gRPC's C library would send the socket's path.
        self.channel = grpc.insecure_channel(f"unix:{socket}", [("grpc.default_authority", "localhost")])
        self.called = set()
        self.configs = {}
        for name, method in methods(API).items():
            setattr(self, name, self._stub(method))

    def _stub(self, method):
        request, response = map(message_factory.GetMessageClass, (method.input_type, method.output_type))
        kind = self.channel.unary_stream if method.server_streaming else self.channel.unary_unary
        path = f"/{method.containing_service.full_name}/{method.name}"
        stub = kind(path, request.SerializeToString, response.FromString)

        def call(**fields):
            self.called.add(method.name)
            return stub(request(**fields), timeout=TIMEOUT)

        return call

    def pod(self, name, **fields):
        """Runs a pod with the arguments of pod_config, and returns its ID."""
        config = pod_config(name, **fields)
        pod = self.RunPodSandbox(config=config).pod_sandbox_id
        self.configs[pod] = config
        return pod

    def create(self, pod, name="main", script=None, security=None, resources=None, **fields):
        """Creates a container that runs a script or else sleeps, and returns its ID."""
        namespaces = self.configs[pod]["linux"]["security_context"]["namespace_options"]
        config = {
            "metadata": {"name": name},
            "image": {"image": IMAGE},
            "command": ["sh", "-c", script] if script else ["sleep", "3600"],
            "log_path": f"{name}.log",
            "linux": {
                "resources": resources,
                "security_context": {"namespace_options": namespaces, **(security or {})},
            },
            **fields,
        }
        return self.CreateContainer(pod_sandbox_id=pod, config=config, sandbox_config=self.configs[pod]).container_id

    def run(self, pod, *arguments, **fields):
        """Like create, but also starts the container."""
        container = self.create(pod, *arguments, **fields)
        self.StartContainer(container_id=container)
        return container

    def remove(self, pod):
        self.StopPodSandbox(pod_sandbox_id=pod)
        self.RemovePodSandbox(pod_sandbox_id=pod)

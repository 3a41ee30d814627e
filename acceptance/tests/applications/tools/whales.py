"""Calls the Compose methods of python-on-whales. The argument is the project name."""

import sys
from pathlib import Path
from python_on_whales import DockerClient

file = Path("compose.yaml").absolute()
file.write_text("""
services:
  web: {image: 'sample:1', ports: ['8080:80']}
  worker:
    build: {dockerfile_inline: 'FROM sample:1', context: empty}
    command: sh -c 'echo ready; touch /ready; sleep 1000'
    healthcheck: {test: test -e /ready, interval: 200ms}
""")
Path("empty").mkdir()
name = sys.argv[1]
docker = DockerClient(compose_project_name=name)
compose = docker.compose

assert compose.is_installed() and "v5." in compose.version()
assert compose.ls() == [] and compose.ps() == []
assert compose.config().services["web"].ports[0].published == 8080
compose.build(progress="plain", cache=False)
compose.create()
compose.start()
compose.up(detach=True, wait=True, wait_timeout=60, scales={"worker": 2}, color=False)
assert [it.name for it in compose.ps()] == [f"{name}-web-1", f"{name}-worker-1", f"{name}-worker-2"]
assert all(it.state.running for it in compose.ps())
assert [(it.name, it.running, it.config_files) for it in compose.ls()] == [(name, 3, [file])]
assert compose.port("web", 80) == ("0.0.0.0", 8080)
assert compose.execute("worker", ["sh", "-c", "echo $A"], envs={"A": "b"}, tty=False) == "b"
assert compose.run("web", ["echo", "once"], tty=False, remove=True) == "once"
assert "ready" in compose.logs(["worker"], tail="5")
compose.pause("web")
assert [(it.running, it.paused) for it in compose.ls()] == [(2, 1)]
compose.unpause("web")
compose.restart("web", timeout=1)
assert [(it.running, it.exited) for it in compose.ls(all=True)] == [(3, 0)]
compose.kill("worker")
compose.stop(timeout=1)
assert compose.ls() == [] and [it.name for it in compose.ls(all=True)] == [name]
compose.rm("worker")
compose.down(volumes=True, remove_orphans=True, remove_images="local")
assert compose.ls(all=True) == [] and docker.ps(all=True) == []

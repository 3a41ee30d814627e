"""Builds images with python-on-whales and Ansible, which use `docker buildx`. The argument is the base image."""

import json, os, subprocess, sys
from pathlib import Path
from python_on_whales import docker

Path("image").mkdir()
Path("image/Dockerfile").write_text(
    f"FROM {sys.argv[1]}\nARG A\nRUN --mount=type=secret,id=s,env=S echo $A $S >/built\n"
)

assert docker.buildx.is_installed() and "gantry" in docker.buildx.version()
[builder] = docker.buildx.list()
assert builder.driver == "docker" and builder.nodes[0].platforms[0].startswith("linux/")
image = docker.build("image", tags="whales", build_args={"A": "whales"}, builder=builder, cache=False)
assert image.repo_tags == ["whales:latest"]
assert docker.run(image, ["cat", "/built"], remove=True) == "whales"
docker.buildx.prune(all=True)

arguments = {
    "name": "ansible",
    "path": os.path.abspath("image"),
    "args": {"A": "ansible"},
    "secrets": [{"id": "s", "type": "value", "value": "word"}],
    "outputs": [{"type": "oci", "dest": os.path.abspath("image.tar")}],
}
build = {"community.docker.docker_image_build": arguments, "register": "result"}
tasks = [build, {"assert": {"that": "result.changed"}}, build, {"assert": {"that": "not result.changed"}}]
variables = {"ansible_python_interpreter": sys.executable, "ansible_pipelining": True}
play = {"hosts": "all", "connection": "local", "gather_facts": False, "vars": variables, "tasks": tasks}
Path("play.json").write_text(json.dumps([play]))
result = subprocess.run(
    [sys.executable, "-m", "ansible", "playbook", "-i", "localhost,", "play.json"],
    env={**os.environ, "LC_ALL": "C.UTF-8"}, capture_output=True, text=True,
)
assert result.returncode == 0, result.stdout[-5000:] + result.stderr
assert docker.run("ansible", ["cat", "/built"], remove=True) == "ansible word"
assert Path("image.tar").exists()

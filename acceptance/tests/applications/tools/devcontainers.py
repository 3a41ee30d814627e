"""Runs the Dev Containers CLI, whose path is the argument, with a Dockerfile and with a Compose file."""

import json, subprocess, sys
from pathlib import Path

COMPOSE = """
services:
  app: {build: ., command: sleep 1000, volumes: ['..:/workspace']}
  db: {image: 'sample:1'}
"""
CONFIGS = {
    "single": {"build": {"dockerfile": "Dockerfile"}},
    "shop": {"dockerComposeFile": "compose.yaml", "service": "app", "workspaceFolder": "/workspace"},
}


def run(*command):
    result = subprocess.run(command, capture_output=True, text=True, timeout=120)
    assert result.returncode == 0, f"{command}: {result.stdout}{result.stderr[-3000:]}"
    return result.stdout.strip()


for name, config in CONFIGS.items():
    directory = Path(name, ".devcontainer")
    directory.mkdir(parents=True)
    config.update(containerEnv={"WHO": name}, postCreateCommand="echo created >>log")
    (directory / "devcontainer.json").write_text(json.dumps(config))
    (directory / "compose.yaml").write_text(COMPOSE)
    (directory / "Dockerfile").write_text('FROM sample:1\nRUN ["/bin/busybox", "--install", "-s", "/bin"]\n')

    def up(*flags):
        return json.loads(run(sys.argv[1], "up", "--workspace-folder", name, *flags))

    def shell(line):
        return run(sys.argv[1], "exec", "--workspace-folder", name, "sh", "-c", line)

    first = up()
    assert first.get("composeProjectName") == {"shop": "shop_devcontainer"}.get(name), first
    assert shell("echo $WHO; cat log") == f"{name}\ncreated"
    assert up()["containerId"] == first["containerId"]
    run("docker", "stop", first["containerId"])
    up()
    assert shell("echo $WHO; touch /old") == name
    assert up("--remove-existing-container")["containerId"] != first["containerId"]
    shell("test ! -e /old")

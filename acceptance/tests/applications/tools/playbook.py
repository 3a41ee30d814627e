"""Runs Ansible's Compose modules. The argument is the address of a registry."""

import json, os, subprocess, sys
from pathlib import Path

image = f"{sys.argv[1]}/pulled:1"
Path("image").mkdir()
Path("image/Dockerfile").write_text("FROM sample:1\nRUN touch /built\n")
subprocess.run(
    f"echo 1 >file && tar c file | docker import - {image} && docker push {image} && docker rmi {image}",
    shell=True, check=True,
)
tasks = []


def project(version="1", **services):
    web = {"image": "sample:1", "ports": ["8080:80"], "volumes": ["data:/data"], "environment": {"V": version}}
    return {"services": {"web": web, **services}, "volumes": {"data": {}}}


def task(*conditions, module="", check_mode=False, fails=False, **arguments):
    arguments = {"project_name": "shop", "definition": project(), **arguments}
    tasks.append({
        f"community.docker.docker_compose_v2{module}": arguments,
        "name": f"{arguments}, check mode: {check_mode}",
        "check_mode": check_mode, "ignore_errors": fails, "register": "result",
    })
    tasks.append({"assert": {"that": conditions, "fail_msg": "{{ result | to_json }}"}})


def changes_once(*conditions, **arguments):
    task("result.changed", check_mode=True, **arguments)
    task("result.changed", *conditions, **arguments)
    task("not result.changed", check_mode=True, **arguments)
    task("not result.changed", *conditions, **arguments)


task("not result.changed", "result.containers == []", state="absent")
task("result.changed", state="stopped", check_mode=True)
changes_once(
    "result.containers[0].State == 'running'",
    "result.containers[0].ExitCode == 0",
    "result.containers[0].Publishers[0].PublishedPort == 8080",
    "result.images[0].ContainerName == 'shop-web-1'",
    "result.images[0].Repository == 'sample' and result.images[0].Tag == '1' and result.images[0].Size > 0",
    wait=True, wait_timeout=60,
)
task("result.stdout == '1'", module="_exec", service="web", command="sh -c 'echo $V'", tty=False)
task("result.stdout == 'hi'", module="_run", service="web", command="echo hi", tty=False, cleanup=True)
changes_once("result.images | length == 2", definition=project("2", built={"build": os.path.abspath("image")}))
changes_once(definition=project("2"), remove_orphans=True)
task("result.changed", state="restarted", check_mode=True)
task("result.changed", state="restarted")
changes_once(state="stopped")
task("result.changed")
changes_once(module="_pull", definition={"services": {"a": {"image": image}}}, policy="missing")
task("not result.changed", module="_pull", definition={"services": {"a": {"image": image}}})
task("'pull_policy is never' in result.msg", fails=True, definition=project(a={"image": "none"}), pull="never")
changes_once("result.containers == []", state="absent", remove_volumes=True)

variables = {"ansible_python_interpreter": sys.executable, "ansible_pipelining": True}
play = {"hosts": "all", "connection": "local", "gather_facts": False, "vars": variables, "tasks": tasks}
Path("play.json").write_text(json.dumps([play]))
result = subprocess.run(
    [sys.executable, "-m", "ansible", "playbook", "-i", "localhost,", "play.json"],
    env={**os.environ, "LC_ALL": "C.UTF-8"}, capture_output=True, text=True,
)
assert result.returncode == 0, result.stdout[-5000:] + result.stderr
assert "Cannot parse" not in result.stderr and "Unknown resource" not in result.stderr, result.stderr

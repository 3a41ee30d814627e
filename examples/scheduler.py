#!/usr/bin/env python3
"""An example scheduler that runs a batch of tasks using Gantry's resource offers (docs/guides/custom-schedulers.md).

    scheduler.py --owner research --count 20 IMAGE [COMMAND...]

Each task receives its index in $PART. The scheduler is stateless: after a restart, it resumes where it left off.
"""
import argparse, http.client, itertools, json, socket, sys, time

parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
parser.add_argument("--socket", action="append", help="manager socket path; repeat for failover")
parser.add_argument("--name", default="batch")
parser.add_argument("--owner", default="")
parser.add_argument("--count", type=int, default=10)
parser.add_argument("--cpus", type=float, default=0.25)
parser.add_argument("--megabytes", type=int, default=64)
parser.add_argument("image")
parser.add_argument("command", nargs=argparse.REMAINDER)
args = parser.parse_args()
SIZE = {"NanoCPUs": int(args.cpus * 1e9), "MemoryBytes": args.megabytes << 20}
PARTS = [str(number) for number in range(args.count)]
ENDS = ("finished", "failed", "killed")


def call(manager, method, path, body=None):
    connection = http.client.HTTPConnection("gantry")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.settimeout(30)  # Heartbeats arrive every five seconds.
    connection.sock.connect(manager)
    headers = {"Content-Type": "application/json", "Connection": "close"}
    connection.request(method, f"/gantry/schedulers/{args.name}/{path}", json.dumps(body or {}), headers)
    answer = connection.getresponse()
    if answer.status >= 400 and (method, answer.status) != ("DELETE", 404):
        why = json.load(answer)["message"]
        if answer.status >= 500:
            raise ConnectionError(why)
        if answer.status != 409 and "FailedPrecondition" not in why:
            sys.exit(why)
        print(why, file=sys.stderr)  # Another scheduler claimed the capacity first, or the quota is exhausted.
    return answer


def launch(manager, path, body, parts, states):
    def task(part):
        container = {"Image": args.image, "Command": args.command, "Env": [f"PART={part}"]}
        return {"Name": part, "TaskTemplate": {"ContainerSpec": container, "Resources": {"Reservations": SIZE}}}

    if call(manager, "POST", path, {**body, "Tasks": [task(part) for part in parts]}).status == 201:
        states.update(dict.fromkeys(parts, "pending"))


def hear(manager, task, states):
    print(f"part {task['Name']} is {task['State']} {task['Reason']}".strip(), flush=True)
    states[task["Name"]] = task["State"]
    if task["State"] == "lost":  # An infrastructure failure. Acknowledge it to free the task name for a retry.
        call(manager, "DELETE", f"tasks/{task['Name']}")
        del states[task["Name"]]


def run(manager):
    """Processes a subscription's events until all parts have terminated, and returns their states."""
    states = {}
    for line in call(manager, "POST", "subscribe", {"Owner": args.owner, **SIZE}):
        event = json.loads(line)
        todo = [part for part in PARTS if part not in states]
        if event["Type"] in ("subscribed", "update"):
            for task in event.get("Tasks", [event]):
                hear(manager, task, states)
        elif event["Type"] == "offer" and todo:
            fit = min(100, *(event[key] // need for key, need in SIZE.items()))
            launch(manager, "accept", {"Offer": event["ID"]}, todo[:fit], states)
        elif event["Type"] == "offer":
            call(manager, "POST", "decline", {"Offer": event["ID"], "RefuseSeconds": 5})
        elif event["Type"] == "heartbeat" and todo and "pending" not in states.values():
            # A full cluster sends no offers. Queue a task to claim the owner's fair share.
            launch(manager, "tasks", {"Owner": args.owner}, todo[:1], states)
        if all(states.get(part) in ENDS for part in PARTS):
            return states
    raise ConnectionError("the manager closed the subscription")


states = None
for manager in itertools.cycle(args.socket or ["/run/gantry.sock"]):
    try:
        states = states or run(manager)
        for part in PARTS:  # Delete the task records last, because a restart needs them to resume.
            call(manager, "DELETE", f"tasks/{part}")
        break
    except (OSError, ValueError, http.client.HTTPException) as error:
        print(f"{manager}: {error}", file=sys.stderr)
        time.sleep(1)
finished = sum(states[part] == "finished" for part in PARTS)
print(f"{finished} of {args.count} parts have finished")
sys.exit(finished != args.count)

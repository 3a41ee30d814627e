#!/usr/bin/env python3
"""An example scheduler that keeps servers running on reserved resources (docs/guides/custom-schedulers.md).

    stateful_scheduler.py --count 3 IMAGE [COMMAND...]
    stateful_scheduler.py --remove

Each server has its own node, a volume at /data, and a host port for its port 80. The scheduler stores nothing:
the cluster's reservations are its state.
"""
import argparse, http.client, itertools, json, socket, sys, time

parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
parser.add_argument("--socket", action="append", help="manager socket path; repeat for failover")
parser.add_argument("--name", default="store")
parser.add_argument("--owner", default="")
parser.add_argument("--count", type=int, default=1)
parser.add_argument("--disk-megabytes", type=int, default=512)
parser.add_argument("--filesystem", default="", help="btrfs, or empty for a directory")
parser.add_argument("--remove", action="store_true", help="delete the servers and their data")
parser.add_argument("image", nargs="?")
parser.add_argument("command", nargs=argparse.REMAINDER)
args = parser.parse_args()
SIZE = {"NanoCPUs": 250_000_000, "MemoryBytes": 64 << 20}
DISK = args.disk_megabytes << 20
OWN = f"schedulers/{args.name}"
ENDS = ("finished", "failed", "killed", "lost")


def call(manager, method, path, body=None):
    connection = http.client.HTTPConnection("gantry")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.settimeout(30)  # Heartbeats arrive every five seconds.
    connection.sock.connect(manager)
    headers = {"Content-Type": "application/json", "Connection": "close"}
    connection.request(method, f"/gantry/{path}", json.dumps(body or {}), headers)
    answer = connection.getresponse()
    if answer.status >= 500:
        raise ConnectionError(json.load(answer)["message"])
    if answer.status >= 400:  # The offer was outdated, and a new one follows.
        print(json.load(answer)["message"], file=sys.stderr)
    return answer


def reserved(manager):
    """Returns the names of this scheduler's reservations, including those on nodes that are down."""
    listed = json.load(call(manager, "GET", "resources/reservation"))
    return [it["Metadata"]["Name"] for it in listed if it["Spec"]["Scheduler"] == args.name]


def server(name, port):
    mounts = [{"Type": "volume", "Source": name, "Target": "/data"}]
    container = {"Image": args.image, "Command": args.command, "Mounts": mounts}
    return {
        "Name": name,
        "Labels": {"gantry.reservation": name},
        "TaskTemplate": {"ContainerSpec": container, "Resources": {"Reservations": SIZE}},
        "EndpointSpec": {"Ports": [{"PublishMode": "host", "PublishedPort": port, "TargetPort": 80}]},
    }


def decide(manager, offer):
    """Returns what to do with an offer, or None to decline it."""
    for name, unused in offer["Reservations"].items():
        if name not in unused["Volumes"]:  # Its server is running.
            return None
        if args.remove:
            return {"Operations": [{"Type": "destroy", "Name": name}, {"Type": "unreserve", "Name": name}]}
        return {"Tasks": [server(name, unused["Ports"][0])]}
    existing = reserved(manager)
    missing = [name for number in range(args.count) if (name := f"{args.name}-{number + 1}") not in existing]
    fits = offer["Ports"] and all(offer[key] >= need for key, need in {**SIZE, "DiskBytes": DISK}.items())
    if args.remove or not missing or not fits:
        return None
    name = missing[0]
    return {"Operations": [
        {"Type": "reserve", "Name": name, **SIZE, "DiskBytes": DISK, "Ports": [offer["Ports"][0][0]]},
        {"Type": "create", "Name": name, "Reservation": name, "SizeBytes": DISK, "Filesystem": args.filesystem},
    ]}


def run(manager):
    for line in call(manager, "POST", f"{OWN}/subscribe", {"Owner": args.owner}):
        event = json.loads(line)
        if event["Type"] in ("subscribed", "update"):
            for task in event.get("Tasks", [event]):
                print(f"{task['Name']} is {task['State']} {task['Reason']}".strip(), flush=True)
                if task["State"] in ENDS:  # Acknowledge it to free the name for the next task.
                    call(manager, "DELETE", f"{OWN}/tasks/{task['Name']}")
                elif args.remove:
                    call(manager, "POST", f"{OWN}/tasks/{task['Name']}/kill")
        elif event["Type"] == "offer":
            if decision := decide(manager, event):
                call(manager, "POST", f"{OWN}/accept", {"Offer": event["ID"], **decision})
            else:
                call(manager, "POST", f"{OWN}/decline", {"Offer": event["ID"], "RefuseSeconds": 30})
        if args.remove and not reserved(manager):
            sys.exit()


for manager in itertools.cycle(args.socket or ["/run/gantry.sock"]):
    try:
        run(manager)
    except (OSError, ValueError, http.client.HTTPException) as error:
        print(f"{manager}: {error}", file=sys.stderr)
    time.sleep(1)

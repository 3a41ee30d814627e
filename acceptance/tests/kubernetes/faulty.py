#!/usr/bin/python3
"""A chained CNI plugin that hangs or fails for some pods while the file /run/faults exists."""
import json
import os
import sys

config = json.load(sys.stdin)
command, arguments = os.environ["CNI_COMMAND"], os.environ.get("CNI_ARGS", "")
if command == "VERSION":
    print(json.dumps({"cniVersion": "1.0.0", "supportedVersions": ["1.0.0"]}))
elif command == "ADD":
    if os.path.exists("/run/faults") and "K8S_POD_NAME=hangs" in arguments:
        os.execvp("sleep", ["sleep", "2000"])
    if os.path.exists("/run/faults") and "K8S_POD_NAME=fails" in arguments:
        print(json.dumps({"cniVersion": "1.0.0", "code": 100, "msg": "no free switch port"}))
        sys.exit(1)
    print(json.dumps(config["prevResult"]))

"""Example authorization plugin that enforces three rules. Usage: authorization.py SOCKET"""

import base64
import json
import re
import sys
import urllib.parse

import plugin


def objects(body):
    """Return all key-value pairs with case-folded keys, because the daemon ignores case and merges duplicates."""
    found = []
    json.loads(base64.b64decode(body or "e30="), object_pairs_hook=lambda pairs: found.extend(pairs))
    return [(key.casefold(), value) for key, value in found]


def verdict(refusal):
    return {"Allow": not refusal, "Msg": refusal or ""}


def of_request(call):
    path = re.sub(r"^/v[0-9.]+", "", urllib.parse.unquote(call["RequestUri"].split("?")[0]))
    if call.get("User") == "viewer" and call["RequestMethod"] not in ("GET", "HEAD"):
        return verdict("viewer may only read")
    if re.match(r"/(containers|services)/", path) and ("privileged", True) in objects(call.get("RequestBody")):
        return verdict("nobody may run privileged containers")
    return verdict(None)


def of_answer(call):
    if call.get("User") == "viewer" and b"PASSWORD=" in base64.b64decode(call.get("ResponseBody", "")):
        return verdict("the answer holds a password")
    return verdict(None)


plugin.serve(sys.argv[1], "authz", {"AuthZPlugin.AuthZReq": of_request, "AuthZPlugin.AuthZRes": of_answer})

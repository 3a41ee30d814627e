"""A member of a highly available add-on: Patroni's configuration, readiness, cloning and fast failover."""

import base64
import collections
import contextlib
import json
import os
import shutil
import socket
import struct
import time
import urllib.request

import psycopg2
import server
from server import DATA, MEMBER, STATE, Error, is_set, log

MEMBERS = ["postgres-1", "postgres-2", "postgres-3"]
# The member that has answered last comes first.
ETCD = collections.deque(["etcd-1", "etcd-2", "etcd-3"])
# How far a ready replica may be behind, in seconds.
MAX_LAG = 15
# How long a replica that runs, and one that does not, may make no progress before it is cloned again, in seconds.
STALE_AFTER, DOWN_AFTER = 45, 600
RTF_REJECT = 0x200
# A proxy in the environment is not meant for the add-on's own network.
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def request(url, body=None, timeout=1, headers=None):
    data = None if body is None else json.dumps(body).encode()
    with OPENER.open(urllib.request.Request(url, data, headers or {}), timeout=timeout) as response:
        return response.read()


def status(member, path="patroni"):
    """Returns what a member's Patroni says, or None if it does not answer with success."""
    try:
        return json.loads(request(f"http://{member}:8008/{path}"))
    except (OSError, ValueError):
        return None


def command(name, **body):
    """Sends a command to this member's Patroni."""
    login = {"Authorization": "Basic " + encode(f"patroni:{os.environ['INTERNAL_PASSWORD']}")}
    request(f"http://127.0.0.1:8008/{name}", body, 300, login)


def etcd(method, **body):
    for _ in range(len(ETCD)):
        try:
            return json.loads(request(f"http://{ETCD[0]}:2379/v3/{method}", body))
        except OSError as error:
            ETCD.rotate(-1)
            failure = error
    raise Error(f"etcd is unavailable: {failure}")


def encode(text):
    return base64.b64encode(text.encode()).decode()


def key(history, name):
    return encode(f"/service/{history}/{name}")


def get(history, name):
    found = etcd("kv/range", key=key(history, name)).get("kvs", [{}])
    return base64.b64decode(found[0].get("value", "")).decode()


def wait_for(what, attempt, timeout=float("inf")):
    """Repeats `attempt` until it returns something."""
    start = time.monotonic()
    for count in range(2**62):
        with contextlib.suppress(Error):
            if result := attempt():
                return result
        if time.monotonic() - start > timeout:
            raise Error(f"timed out waiting for {what}")
        if count % 120 == 10:
            log(f"waiting for {what}")
        time.sleep(0.5)


def history_of_primary():
    """Returns the history of a member of this version that is the primary."""
    found = (status(member, "primary") for member in MEMBERS if member != MEMBER)
    scopes = (it["patroni"]["scope"] for it in found if it)
    return next((scope for scope in scopes if scope.startswith(f"{server.VERSION}-")), None)


def publish_settings(history, is_strict=False):
    """Writes the cluster's configuration, which Patroni prefers to its file."""
    old = json.loads(get(history, "config") or "{}")
    is_fast = is_set("FAST_FAILOVER")
    new = {
        "ttl": 20,
        "loop_wait": 1 if is_fast else 2,
        "retry_timeout": 8,
        # By default, a primary that cannot start, for example on a full disk, keeps its role for five minutes.
        "primary_start_timeout": 30,
        # A commit is acknowledged only when two members have it, once there has been a second member.
        "synchronous_mode": True,
        "synchronous_mode_strict": is_strict or old.get("synchronous_mode_strict", False),
        # With one, the other replica may be ahead of the new primary, which then waits for its pg_rewind.
        "synchronous_node_count": 2 if is_fast else 1,
        "postgresql": {"use_pg_rewind": True, "parameters": server.settings()},
    }
    if is_strict and old:
        new = old | {"synchronous_mode_strict": True}
    if new != old:
        etcd("kv/put", key=key(history, "config"), value=encode(json.dumps(new)))
    return True


def configure(history):
    """Returns the path of Patroni's configuration. It has no `bootstrap`, so an empty member can only be a clone."""
    wait_for("etcd", lambda: publish_settings(history))
    password = os.environ["INTERNAL_PASSWORD"]
    config = {
        "scope": history,
        "name": MEMBER,
        "etcd3": {"hosts": [f"{host}:2379" for host in ETCD]},
        "restapi": {
            "listen": "0.0.0.0:8008",
            "connect_address": f"{MEMBER}:8008",
            "authentication": {"username": "patroni", "password": password},
        },
        "postgresql": {
            "listen": "0.0.0.0:5432",
            "connect_address": f"{MEMBER}:5432",
            "data_dir": str(DATA),
            "pgpass": str(STATE / "pgpass"),
            # By default, a new member waits minutes for a checkpoint.
            "basebackup": {"checkpoint": "fast"},
            "use_unix_socket": True,
            "parameters": {"unix_socket_directories": "/var/run/postgresql"},
            "pg_hba": server.HBA,
            "authentication": {
                "superuser": {"username": "postgres", "password": password},
                "replication": {"username": "replicator", "password": password},
            },
        },
    }
    server.write(STATE / "patroni.json", json.dumps(config))
    return STATE / "patroni.json"


class Replication:
    """Decides whether this member is ready, and clones it again if it is stale."""

    def __init__(self, history):
        self.history = history
        self.prepared_as_replica, self.is_strict = None, False
        # Pairs of a time and the primary's position then, which this replica has yet to reach.
        self.pending = collections.deque()
        self.leader = self.recorded = self.position = None
        self.progressed_at = time.monotonic()

    def check(self):
        try:
            local = server.query("""
                SELECT pg_is_in_recovery() AS is_replica, pg_last_wal_replay_lsn() - '0/0' AS position,
                    EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming') AS is_streaming,
                    EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync') AS has_standby,
                    current_setting('synchronous_standby_names') <> '' AS needs_standby,
                    EXISTS (SELECT FROM pg_stat_activity
                        WHERE wait_event = 'SyncRep' AND query_start < now() - interval '10s') AS is_waiting""")
        except psycopg2.Error:
            local = None
        if local and local.is_replica != self.prepared_as_replica:
            server.prepare(is_primary=not local.is_replica)
            self.prepared_as_replica = local.is_replica
        if local and not local.is_replica:
            self.check_primary(local)
        else:
            self.check_replica(local)

    def check_primary(self, local):
        self.pending.clear()
        server.report("lag")
        (STATE / "ready").touch()
        is_blocked = local.is_waiting or local.needs_standby and not local.has_standby
        alert = "alert=CommitsBlocked no write can commit, because no replica confirms it"
        server.report("replication", *[alert] * is_blocked)
        if local.has_standby and not self.is_strict:
            self.is_strict = publish_settings(self.history, is_strict=True)

    def primary_position(self):
        """Returns the position of a working primary, and whether this member can reach it."""
        leader = get(self.history, "leader")
        if leader != self.leader:
            self.leader = leader
            self.pending.clear()
        if primary := leader and leader != MEMBER and status(leader, "primary"):
            return primary["xlog"]["location"], True
        # A primary that this member cannot reach works if it still records progress.
        before, self.recorded = self.recorded, json.loads(get(self.history, "status") or "{}").get("optime")
        return (self.recorded if leader and before not in (None, self.recorded) else None), False

    def check_replica(self, local):
        now, (target, is_reachable) = time.monotonic(), self.primary_position()
        position, is_streaming = (local.position, local.is_streaming) if local else (None, False)
        is_cloning = not local and (status("127.0.0.1") or {}).get("state") == "creating replica"
        if position != self.position or is_streaming or is_cloning or not is_reachable:
            self.position, self.progressed_at = position, now
        if target is None:
            # During an election, a replica stays as it was, with an unknown lag.
            server.report("lag")
            return
        if not self.pending or now - self.pending[-1][0] > 1 and len(self.pending) < 1000:
            self.pending.append((now, target))
        has_advanced = False
        while self.pending and is_streaming and self.pending[0][1] <= position:
            has_advanced = now - self.pending.popleft()[0] < MAX_LAG
        server.report("lag", f"lag={now - self.pending[0][0] if self.pending else 0:.0f}")
        if has_advanced:
            (STATE / "ready").touch()
            server.report("replication")
        elif self.pending and now - self.pending[0][0] > MAX_LAG:
            (STATE / "ready").unlink(missing_ok=True)
            server.report("replication", f"alert=ReplicaLagging it is more than {MAX_LAG} seconds behind the primary")
        if now - self.progressed_at > (STALE_AFTER if local else DOWN_AFTER):
            try:
                self.clone_again()
            finally:
                self.progressed_at = time.monotonic()

    def clone_again(self):
        lock, lease = key(self.history, "gantry-clone"), etcd("lease/grant", TTL=30)["ID"]
        is_free = {"key": lock, "target": "CREATE", "create_revision": 0}
        take = {"request_put": {"key": lock, "value": encode(MEMBER), "lease": lease}}
        if not etcd("kv/txn", compare=[is_free], success=[take]).get("succeeded"):
            return
        # Patroni deletes the directory, and the links keep its files.
        aside = server.VOLUME / "stale"
        log(f"this replica cannot catch up, and is cloned again. Its data is kept in {aside}")
        # A clone that has never run is worth less than the data that it has replaced.
        if server.history() and not (aside.exists() and (DATA / "backup_label").exists()):
            shutil.rmtree(aside, ignore_errors=True)
            server.run("cp", "--archive", "--link", DATA, aside)
        command("reinitialize", force=True)
        while True:
            time.sleep(2)
            etcd("lease/keepalive", ID=lease)
            if (status("127.0.0.1") or {}).get("state") not in ("stopping", "stopped", "creating replica"):
                break
        etcd("lease/revoke", ID=lease)


class Restart:
    """Applies settings that a rolling update cannot.

    A replica starts with at least the primary's max_connections, and keeps that value when it is promoted. To lower
    it, the primary must restart first.
    """

    def __init__(self, history):
        self.history, self.checks = history, 0

    def is_due(self):
        if not (status("127.0.0.1") or {}).get("pending_restart"):
            return False
        primary = status(get(self.history, "leader"), "primary")
        is_current = json.loads(get(self.history, "config"))["postgresql"]["parameters"] == server.settings()
        return is_current and primary and (primary["patroni"]["name"] == MEMBER or not primary.get("pending_restart"))

    def check(self):
        self.checks = self.checks + 1 if self.is_due() else 0
        # The replicas restart one after the other.
        if self.checks > 3 * int(os.environ["GANTRY_MEMBER_INDEX"]):
            self.checks = 0
            log("restarting to apply the settings")
            command("restart", restart_pending=True)


class Failover:
    """Ends the lease of a primary whose node Gantry has found lost. Gantry says so with an unreachable route.

    No acknowledged write is lost even if the primary still runs, because only a synchronous standby can succeed it,
    and that one stops confirming its commits.
    """

    def __init__(self, history):
        self.history, self.handled = history, set()

    def check(self):
        with open("/proc/net/route") as table:
            routes = [line.split() for line in table][1:]
        lost = {socket.inet_ntoa(struct.pack("=I", int(it[1], 16))) for it in routes if int(it[3], 16) & RTF_REJECT}
        if lost - self.handled:
            leader = get(self.history, "leader")
            if leader and leader != MEMBER and socket.gethostbyname(leader) in lost:
                name = key(self.history, "leader")
                is_same = {"key": name, "target": "VALUE", "value": encode(leader)}
                etcd("kv/txn", compare=[is_same], success=[{"request_delete_range": {"key": name}}])
                log(f"the node of the primary {leader} is lost")
        self.handled = lost

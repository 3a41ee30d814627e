"""Backups, the archive of the log, and point-in-time recovery, with pgBackRest.

pgBackRest does not notice a segment that is missing between two backups, and a recovery then stops there without an
error. So this module compares the archive with the segments that must be in it.
"""

import json
import os
import re
import subprocess
import sys
import time
from datetime import datetime, timezone
from pathlib import Path

import server
from server import DATA, STATE, Error, log, query

MOUNT_POINT = Path("/run/gantry/archive")
RELAY_PORT = "18443"
# Says that the history in this file is being archived.
ARCHIVING_FILE = "gantry-archiving"
# Says that Gantry's latest backup is one of another history.
DUE_FILE = "gantry-backup-due"
SEGMENT_SIZE = 16 << 20
SEGMENT_NAME = re.compile(r"/([0-9A-F]{24})-[0-9a-f]{40}")
# How often the log is archived, and how often the archive is compared with it, in seconds.
MARK_INTERVAL, SCAN_INTERVAL = 60, 300
DAY = 86400


def configure(stanza):
    """Configures pgBackRest for this process and its children."""
    location = os.environ.get("GANTRY_ARCHIVE", str(MOUNT_POINT))
    options = {
        "stanza": stanza,
        "pg1-path": DATA,
        "repo1-path": location,
        "repo1-cipher-type": "aes-256-cbc",
        "repo1-cipher-pass": os.environ.get("GANTRY_ARCHIVE_PASSWORD", "none"),
        "repo1-retention-full-type": "time",
        "repo1-retention-full": os.environ["BACKUP_DAYS"],
        "repo1-bundle": "y",
        "repo1-block": "y",
        "compress-type": "zst",
        "start-fast": "y",
        "process-max": 2,
        "log-level-file": "off",
        "log-level-console": "off",
        "log-level-stderr": "warn",
        "lock-path": STATE / "pgbackrest",
        # Beyond this, the log is dropped instead of filling the disk.
        "archive-push-queue-max": f"{server.share_of_volume(4, 10240)}MiB",
    }
    if location.startswith("s3://"):
        bucket, _, prefix = location.removeprefix("s3://").partition("/")
        # The node's gateway signs the requests.
        options |= {"repo1-type": "s3", "repo1-path": f"/{prefix}", "repo1-s3-bucket": bucket}
        options |= {f"repo1-s3-{name}": "none" for name in ["key", "key-secret", "region"]}
        options |= {"repo1-s3-endpoint": "127.0.0.1", "repo1-s3-uri-style": "path", "repo1-storage-port": RELAY_PORT}
        options["repo1-storage-verify-tls"] = "n"
    os.environ.update({f"PGBACKREST_{name.upper().replace('-', '_')}": str(value) for name, value in options.items()})


def start_relay():
    """Relays a TLS port to the node's gateway, because pgBackRest reaches S3 only over TLS."""
    if not os.environ.get("GANTRY_ARCHIVE", "").startswith("s3://"):
        return
    pem = STATE / "relay.pem"
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-keyout", pem]
    server.run("openssl", "req", "-x509", *key, "-subj", "/CN=relay", "-days", "36500", "-out", pem)
    listen = f"OPENSSL-LISTEN:{RELAY_PORT},bind=127.0.0.1,reuseaddr,fork,nodelay,verify=0,cert={pem}"
    quiet = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.DEVNULL)
    subprocess.Popen(["socat", listen, f"UNIX-CONNECT:{MOUNT_POINT}/s3.sock"], **quiet)


def pgbackrest(*arguments):
    return server.run("pgbackrest", *arguments)


def backups():
    """Returns the backups of the stanza, oldest first."""
    (stanza,) = json.loads(pgbackrest("info", "--output=json"))
    # The codes say that all is well, that there is no such stanza, and that it has no backup.
    if stanza["status"]["code"] not in (0, 1, 2):
        raise Error(f"failed to read the archive: {stanza['repo'][0]['status']['message']}")
    return stanza["backup"]


def archived():
    """Returns the time at which each segment and timeline history was archived, by name."""
    path = f"archive/{os.environ['PGBACKREST_STANZA']}"
    files = json.loads(pgbackrest("repo-ls", "--recurse", "--output=json", path))
    name = lambda path: match[1] if (match := SEGMENT_NAME.search(path)) else path.rpartition("/")[2]
    return {name(path): file["time"] for path, file in files.items() if file["type"] == "file"}


def segment_number(name):
    return int(name[8:16], 16) << 8 | int(name[16:24], 16)


def timelines(timeline):
    """Returns pairs of the first segment and the number of each timeline up to `timeline`."""
    starts = [(0, 1)]
    lines = [line.split() for line in server.read(DATA / f"pg_wal/{timeline:08X}.history").splitlines() if line.strip()]
    if lines:
        starts = [(0, int(lines[0][0]))]
    for line, following in zip(lines, [int(line[0]) for line in lines[1:]] + [timeline]):
        high, low = (int(part, 16) for part in line[1].split("/"))
        starts.append(((high << 32 | low) // SEGMENT_SIZE, following))
    return starts


def segment_name(number, starts):
    timeline = max(timeline for start, timeline in starts if start <= number)
    return f"{timeline:08X}{number >> 8:08X}{number & 0xFF:08X}"


def format_time(seconds):
    return datetime.fromtimestamp(seconds, timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")


def first_time(backup):
    """Returns the earliest time that a backup can be restored to. pgBackRest rounds its end down."""
    return backup["timestamp"]["stop"] + 1


def is_archiving():
    """Returns whether this history has had a backup. The replicas learn that from the database."""
    history = server.history()
    if server.read(DATA / ARCHIVING_FILE) != history:
        if not query("SELECT to_regclass('gantry_archive')")[0] or query("TABLE gantry_archive").history != history:
            return False
        server.write(DATA / ARCHIVING_FILE, history)
    return True


def mark():
    """Archives the log up to now. A recovery to a time needs a commit after that time."""
    if server.is_set("BACKUP") and not query("SELECT pg_is_in_recovery()")[0] and is_archiving():
        query("UPDATE gantry_archive SET marked_at = now()")
        query("SELECT pg_switch_wal()")


class Monitor:
    """Keeps the archive current, and reports its state."""

    def __init__(self):
        self.marked_at = self.scanned_at = -SCAN_INTERVAL
        self.scanned = self.since = self.gap = None
        self.is_due = False

    def check(self):
        is_on = is_archiving()
        if query("SELECT pg_is_in_recovery()")[0]:
            return server.report("archive")
        if not is_on:
            return server.report("archive", "backup=due")
        now = time.monotonic()
        if now - self.marked_at >= MARK_INTERVAL:
            self.marked_at = now
            mark()
        wal = query("""
            SELECT pg_walfile_name(pg_current_wal_lsn() + 1) AS current, first_waiting,
                coalesce(last_failed_time > coalesce(last_archived_time, '-infinity')
                    OR waiting_since < now() - interval '2 min', false) AND first_waiting IS NOT NULL AS is_failing,
                extract(epoch FROM last_archived_time) AS archived_at
            FROM pg_stat_archiver, (SELECT min(name) FILTER (WHERE name ~ '^[0-9A-F]{24}\\.ready') AS first_waiting,
                min(modification) FILTER (WHERE name LIKE '%.ready') AS waiting_since
                FROM pg_ls_archive_statusdir()) AS queue""")
        # A promotion and a backup change the period.
        cause = (wal.current[:8], server.read(STATE / "last-backup"))
        try:
            if wal.is_failing and self.scanned_at > 0:
                self.scanned = None
            elif cause != self.scanned or now - self.scanned_at >= SCAN_INTERVAL:
                self.scanned = None
                self.scan(int(wal.current[:8], 16), segment_number(wal.first_waiting or wal.current))
                self.scanned, self.scanned_at = cause, now
        except Error as error:
            log(error)
            time.sleep(2)
        self.report(wal)

    def report(self, wal):
        lines = []
        if self.scanned is None or wal.is_failing:
            lines.append("alert=ArchiveFailing its log is not being archived, so a restore would lack the latest writes")
        if self.is_due or (DATA / DUE_FILE).exists():
            lines.append("backup=due")
        if self.gap:
            lines.append("alert=ArchiveGap a part of its log is missing from the archive, which shortens the recoverable period")
        if self.since and self.scanned:
            lines.append(f"recoverable={format_time(self.since)}")
        elif self.since:
            lines.append(f"recoverable={format_time(self.since)} {format_time(int(wal.archived_at or self.since))}")
        server.report("archive", *lines)

    def scan(self, timeline, end):
        """Archives what is missing before the segment `end`, as far as this member has it."""
        all_backups, present, starts = backups(), archived(), timelines(timeline)
        firsts = [segment_number(backup["archive"]["start"]) for backup in all_backups]
        needed = [segment_name(number, starts) for number in range(min(firsts, default=end), end)]
        last_missing = -1
        for name in [f"{number:08X}.history" for _, number in starts[1:] if all_backups] + needed:
            if name in present:
                continue
            if (DATA / "pg_wal" / name).exists():
                pgbackrest("archive-push", "--archive-push-queue-max=1PiB", DATA / "pg_wal" / name)
            elif not name.endswith(".history"):
                last_missing = segment_number(name)
        usable = [backup for backup, first in zip(all_backups, firsts) if first > last_missing]
        self.since = first_time(usable[0]) if usable else None
        self.is_due = not usable or int(usable[-1]["archive"]["start"][:8], 16) != timeline
        # The backup that ends the gap is automatic, so the alert lasts until the next one.
        self.gap = last_missing >= 0 and len(usable) < 2


def back_up():
    """Takes a backup, and prints what `restore` needs to find it."""
    history = server.history()
    configure(history)
    pgbackrest("stanza-create")
    query("CREATE TABLE IF NOT EXISTS gantry_archive AS SELECT '' AS history, now() AS marked_at")
    query("UPDATE gantry_archive SET history = %s", history)
    is_archiving()
    full = [backup for backup in backups() if backup["type"] == "full"]
    is_recent = full and time.time() - full[-1]["timestamp"]["start"] < 7 * DAY
    pgbackrest("backup", f"--type={'incr' if is_recent else 'full'}")
    all_backups = backups()
    (DATA / DUE_FILE).unlink(missing_ok=True)
    server.write(STATE / "last-backup", all_backups[-1]["label"])
    if time.time() - first_time(all_backups[0]) > int(os.environ["BACKUP_DAYS"]) * DAY:
        for stanza in server.read(DATA / server.ANCESTORS_FILE).split():
            pgbackrest("stop", f"--stanza={stanza}")
            pgbackrest("stanza-delete", "--force", f"--stanza={stanza}")
        server.write(DATA / server.ANCESTORS_FILE, "")
    print(f"history={history}\nbackup={all_backups[-1]['label']}\nsize={all_backups[-1]['info']['size']}")


def outside(target, all_backups, end):
    period = f"from {format_time(first_time(all_backups[0]))} to {format_time(end)}"
    return Error(f"cannot restore to {target}. The recoverable period is {period}")


def choose(target, label, all_backups):
    """Returns pgBackRest's options for a restore to `target`."""
    if target == "latest":
        return []
    if target == "backup":
        return [f"--set={label}", "--type=immediate", "--target-action=promote"]
    moment = datetime.fromisoformat(target)
    seconds, end = moment.timestamp(), lambda: max(archived().values())
    earlier = [backup for backup in all_backups if first_time(backup) <= seconds]
    if not earlier or seconds > time.time():
        raise outside(target, all_backups, end())
    # The log of the last minute is still on its way.
    while end() < seconds + 2 and time.time() < seconds + MARK_INTERVAL + 30:
        time.sleep(1)
    time_option = moment.strftime("--target=%Y-%m-%d %H:%M:%S.%f+00")
    return [f"--set={earlier[-1]['label']}", "--type=time", time_option, "--target-action=promote"]


def restore():
    """Fills the empty volume of the first member. The others are cloned from it."""
    backup = dict(line.strip().split("=", 1) for line in sys.stdin)
    if os.environ["GANTRY_MEMBER_INDEX"] != "1" and os.environ["GANTRY_PLAN"] != "backup-verify":
        return
    stanza, target = backup["history"], os.environ["GANTRY_RESTORE_TARGET"]
    if (version := stanza.partition("-")[0]) != server.VERSION:
        raise Error(f"the backup is of PostgreSQL {version}. Restore it into a new add-on with --set version={version}")
    configure(stanza)
    start_relay()
    if not (all_backups := backups()):
        raise Error("the backup is no longer in the archive")
    options = choose(target, backup["backup"], all_backups)
    last = max(name for name in archived() if re.fullmatch("[0-9A-F]{24}", name))
    pgbackrest("restore", *options)
    server.remove_patroni_files(DATA)
    try:
        with server.temporary_server(DATA):
            reached = timelines(int(query("SELECT pg_walfile_name(pg_current_wal_lsn())")[0][:8], 16))[-1][0]
            server.set_logins()
    except Error as error:
        if "recovery ended before" not in str(error):
            raise
        reached = -1
    if reached < 0 or target == "latest" and reached < segment_number(last):
        commits = re.findall(r"last completed transaction was at log time (.*)", server.read(STATE / "server.log"))
        end = datetime.fromisoformat(commits[-1]).timestamp() if commits else first_time(all_backups[0])
        raise outside("the latest state, because the archive has a gap" if reached >= 0 else target, all_backups, end)
    own, _, _ = server.read(DATA / "postgresql.auto.conf").partition("# Recovery settings generated by pgBackRest")
    server.write(DATA / "postgresql.auto.conf", own + "\n")
    ancestors = [*server.read(DATA / server.ANCESTORS_FILE).split(), stanza]
    server.begin_history(DATA, ancestors if server.is_set("GANTRY_RESTORE_SAME_ORIGIN") else [])

"""Starts a PostgreSQL member, alone or under Patroni, and runs its other commands."""

import os
import shutil
import sys
import threading
import time

import archive
import patroni_member
import psycopg2
import server
import transfer
from server import DATA, STATE, VOLUME, Error, is_set, log


def prepare_data(is_replicated):
    """Returns the history that this member runs. A replicated member may leave its directory to be cloned."""
    version = int(server.VERSION)
    if is_replicated and DATA.exists() and not (DATA / "global/pg_control").exists():
        # A clone gets that file last.
        shutil.rmtree(VOLUME / "incomplete", ignore_errors=True)
        DATA.rename(VOLUME / "incomplete")
    if not is_replicated and any((DATA / name).exists() for name in server.PATRONI_FILES):
        raise Error("this member was one of several, and may lack writes. Set the add-on's parameter ha")
    older = [it for it in server.versions() if it < version]
    newer = [it for it in server.versions() if it > version]
    if any(not (VOLUME / str(it) / server.UNUSED_FILE).exists() for it in newer) and not is_set("DOWNGRADE"):
        raise Error(f"the data was upgraded to PostgreSQL {newer[-1]}. Set the add-on's parameter version")
    if not DATA.exists() and older and transfer.DUMP.exists():
        transfer.upgrade(VOLUME / str(older[-1]))
    # An upgrade that has failed must not leave an outdated dump, or fill the disk.
    shutil.rmtree(server.NEW, ignore_errors=True)
    for path in VOLUME.glob("upgrade.sql.*"):
        path.unlink()

    is_first = os.environ["GANTRY_MEMBER_INDEX"] == "1"
    if history := server.history():
        pass
    elif is_replicated and (server.versions() or not is_first or os.environ["GANTRY_START_REASON"] != "bootstrap"):
        timeout = 120 if newer else float("inf")
        history = patroni_member.wait_for("a primary to clone", patroni_member.history_of_primary, timeout)
    elif not is_first:
        raise Error("a second member would be a separate, empty database. Set the add-on's parameter ha instead")
    elif any(path.is_dir() and path.name != "lost+found" for path in VOLUME.iterdir()):
        raise Error(f"the volume has no data of PostgreSQL {version}, but data of {server.versions() or 'something else'}")
    else:
        server.create()
        history = server.history()
    for it in newer:
        if DATA.exists():
            (DATA / archive.DUE_FILE).touch()
        (VOLUME / str(it)).rename(VOLUME / f"{it}.replaced-{int(time.time())}")
    return history


def repeat(step, interval):
    """Runs `step` in a thread, until the container stops."""

    def loop():
        logged = None
        while True:
            try:
                step()
                logged = None
            except psycopg2.OperationalError:
                pass  # The server is starting or stopping, and says so itself.
            except Exception as error:
                if logged != (logged := f"{step.__qualname__}: {error}"):
                    log(logged)
            time.sleep(interval)

    threading.Thread(target=loop).start()


def prepare_single():
    if not (STATE / "ready").exists():
        server.prepare(is_primary=True)
        (STATE / "ready").touch()


def monitor(history, is_replicated, has_archive):
    """Starts the background work in a process that is not the server's child."""
    if child := os.fork():
        os.waitpid(child, 0)
        return
    if os.fork():
        os._exit(0)
    os.setsid()
    if is_replicated:
        repeat(patroni_member.Replication(history).check, 0.5)
        repeat(patroni_member.Restart(history).check, 5)
        if is_set("FAST_FAILOVER"):
            repeat(patroni_member.Failover(history).check, 0.1)
    else:
        repeat(prepare_single, 0.2)
    if has_archive:
        archive.start_relay()
        repeat(archive.Monitor().check, 2)
    threading.Event().wait()


def run():
    os.umask(0o077)
    shutil.rmtree(STATE)
    STATE.mkdir()
    # The copy that verifies a backup has neither peers nor the archive.
    if os.environ.get("GANTRY_PLAN") == "backup-verify":
        os.environ |= {"HA": "false", "BACKUP": "false"}
    is_replicated = is_set("HA")
    history = prepare_data(is_replicated)
    archive.configure(history)
    command = ["postgres", "-D", DATA, "-h", "*", *server.arguments(server.settings())]
    if is_replicated:
        if DATA.exists():
            # The other members would get an invalid setting too.
            server.run("postgres", "-C", "port", *command[1:])
        # The primary must disconnect a replica that has stopped reading, or its log would grow without limit.
        os.environ["PGOPTIONS"] = "-c tcp_user_timeout=60s"
        command = ["patroni", patroni_member.configure(history)]
    monitor(history, is_replicated, is_set("BACKUP"))
    os.execvp(command[0], command)


def set_logins():
    if not server.query("SELECT pg_is_in_recovery()")[0]:
        server.rotate_logins()
    elif not patroni_member.history_of_primary():
        raise Error("there is no primary")


def check_settings():
    server.initdb()
    with server.temporary_server(server.NEW):
        pass


COMMANDS = {
    "run": run,
    "set-logins": set_logins,
    "check-settings": check_settings,
    "mark": archive.mark,
    "backup": archive.back_up,
    "restore": archive.restore,
    "dump-schema": transfer.dump_schema,
    "check-upgrade": transfer.check_upgrade,
    "dump": transfer.dump,
    "import": transfer.import_database,
}

try:
    STATE.mkdir(exist_ok=True)
    COMMANDS[sys.argv[1]](*sys.argv[2:])
except (Error, psycopg2.Error) as failure:
    sys.exit(str(failure).strip())

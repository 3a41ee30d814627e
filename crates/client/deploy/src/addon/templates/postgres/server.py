"""The local PostgreSQL server: its directories, settings and logins.

Each major version has its own data directory, /data/VERSION. A *history* begins when such a directory is created,
restored or upgraded. Its ID is the name of both Patroni's cluster and pgBackRest's stanza, so a restored database
never mixes with the one that it came from.
"""

import contextlib
import os
import secrets
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import psycopg2
import psycopg2.extensions
import psycopg2.extras

VERSION = os.environ["PG_MAJOR"]
MEMBER = os.environ.get("GANTRY_MEMBER", "")
VOLUME = Path("/data")
DATA = VOLUME / VERSION
# A data directory has this name until it is complete.
NEW = VOLUME / "new"
# The files for the health check, which last for one run of the container.
STATE = Path("/tmp/member")
HISTORY_FILE = "gantry-history"
# Lists earlier histories in the same archive, which expire after this one has covered the retention period.
ANCESTORS_FILE = "gantry-ancestors"
# Says that an upgrade has created the directory, and that no client has used it yet.
UNUSED_FILE = "gantry-unused"
PATRONI_FILES = ["patroni.dynamic.json", "standby.signal"]
HBA = ["local all all trust", "host all all all scram-sha-256", "host replication replicator all scram-sha-256"]
MIB = 1 << 20


class Error(Exception):
    """A failure whose message is meant for the user."""


def is_set(variable):
    return os.environ.get(variable) == "true"


def log(message):
    print(message, file=sys.stderr, flush=True)


def run(*command, **options):
    """Runs a program, and returns its output."""
    done = subprocess.run(command, capture_output=True, text=True, **options)
    if done.returncode != 0:
        raise Error(f"{command[0]} failed: {(done.stderr or done.stdout).strip()[-600:]}")
    return done.stdout


@contextlib.contextmanager
def connect(database="postgres"):
    # A commit must not wait for a replica that only starts later.
    options = "-c synchronous_commit=local -c default_transaction_read_only=off -c search_path=public"
    connection = psycopg2.connect(dbname=database, connect_timeout=5, options=options)
    connection.autocommit = True
    with contextlib.closing(connection):
        yield connection.cursor(cursor_factory=psycopg2.extras.NamedTupleCursor)


def query(statement, *arguments, database="postgres"):
    """Runs a statement as the superuser, and returns its first row."""
    with connect(database) as cursor:
        cursor.execute(statement, arguments or None)
        return cursor.fetchone() if cursor.description else None


def write(path, text):
    """Replaces a file atomically."""
    temporary = path.with_name(f"{path.name}.new")
    with open(temporary, "w") as file:
        file.write(text)
        if path.parent != STATE:
            file.flush()
            os.fsync(file.fileno())
    temporary.rename(path)


def read(path):
    return path.read_text().strip() if path.exists() else ""


def report(topic, *lines):
    """Sets lines that the health check prints."""
    write(STATE / f"{topic}.report", "".join(f"{line}\n" for line in lines))


def history():
    return read(DATA / HISTORY_FILE)


def begin_history(directory, ancestors=()):
    write(directory / HISTORY_FILE, f"{VERSION}-{time.strftime('%Y%m%dT%H%M%S', time.gmtime())}-{secrets.token_hex(3)}")
    write(directory / ANCESTORS_FILE, "\n".join(ancestors))


def versions():
    """Returns the major versions that have a data directory."""
    return sorted(int(path.name) for path in VOLUME.iterdir() if path.name.isdigit())


def commit(directory):
    """Makes a complete directory the data directory."""
    run("sync", "--file-system", directory)
    directory.rename(DATA)
    run("sync", VOLUME)


def share_of_volume(divisor, most):
    """Returns a part of the volume's size in MiB, but no more than `most`."""
    return max(32, min(most, shutil.disk_usage(VOLUME).total // MIB // divisor))


def settings():
    """Returns the server's settings. Those of the user come last."""
    values = {"max_wal_size": f"{share_of_volume(8, 1024)}MB", "archive_mode": "off"}
    if limit := os.environ.get("MEMORY_LIMIT", "").removesuffix("m"):
        values |= {"shared_buffers": f"{int(limit) // 4}MB", "effective_cache_size": f"{int(limit) * 3 // 4}MB"}
    if is_set("BACKUP"):
        values |= {"archive_mode": "on", "archive_command": "member pgbackrest-push %p"}
    if is_set("HA"):
        # A member that stays down must not fill the primary's disk. After a failover, the new primary archives
        # what the old one has not, from the log that it has kept.
        values["max_slot_wal_keep_size"] = f"{share_of_volume(4, 10240)}MB"
        values["wal_keep_size"] = f"{share_of_volume(8, 1024)}MB"
        # By default, commits and elections can wait a minute for a connection to a member that has vanished.
        values["wal_sender_timeout"] = values["wal_receiver_timeout"] = "20s"
        # A promotion can sleep for this interval.
        values["wal_retrieve_retry_interval"] = "200ms"
    for setting in filter(str.strip, os.environ.get("SETTINGS", "").split(";")):
        name, separator, value = setting.partition("=")
        if not separator:
            raise Error(f"invalid setting {name.strip()}: expected NAME=VALUE")
        if name.strip().lower() in ("port", "listen_addresses", "unix_socket_directories", "data_directory"):
            raise Error(f"the add-on cannot change the setting {name.strip()}")
        values[name.strip().lower()] = value.strip().strip("'")
    return values


def arguments(values):
    return [f"--{name}={value}" for name, value in values.items()]


@contextlib.contextmanager
def temporary_server(directory, **overrides):
    """Runs a server that only this container can reach, once it has finished its recovery."""
    values = {"listen_addresses": "", "archive_mode": "off", "synchronous_standby_names": "", "hot_standby": "off"}
    values = settings() | values | overrides
    with open(STATE / "server.log", "w") as output:
        server = subprocess.Popen(["postgres", "-D", directory, *arguments(values)], stderr=output)
    try:
        while True:
            if server.poll() is not None:
                failures = [line for line in read(STATE / "server.log").splitlines() if "not accepting" not in line]
                raise Error("PostgreSQL failed to start:\n" + "\n".join(failures[-8:]))
            with contextlib.suppress(psycopg2.OperationalError):
                if not query("SELECT pg_is_in_recovery()")[0]:
                    break
            time.sleep(0.2)
        yield
    finally:
        if server.poll() is None:
            run("pg_ctl", "stop", "--pgdata", directory, "--mode", "fast", "--timeout", "3600")
        server.wait()


def remove_patroni_files(directory):
    """Makes a data directory independent of the cluster that it was in."""
    if (directory / "postgresql.base.conf").exists():
        (directory / "postgresql.base.conf").replace(directory / "postgresql.conf")
    for name in PATRONI_FILES:
        (directory / name).unlink(missing_ok=True)


def initdb():
    shutil.rmtree(NEW, ignore_errors=True)
    run("initdb", "--data-checksums", "--no-sync", NEW)
    write(NEW / "pg_hba.conf", "\n".join(HBA) + "\n")


def set_logins():
    """Creates the roles that are missing, and gives all their current passwords."""
    logins = {"app": "PASSWORD1", "app2": "PASSWORD2", "replicator": "INTERNAL_PASSWORD", "postgres": "INTERNAL_PASSWORD"}
    with connect() as cursor:
        cursor.execute("SET synchronous_commit = on")
        for role, variable in logins.items():
            cursor.execute("SELECT FROM pg_roles WHERE rolname = %s", [role])
            verb = "ALTER" if cursor.rowcount else "CREATE"
            # The server may log the statement.
            hashed = psycopg2.extensions.encrypt_password(os.environ[variable], role, cursor, "scram-sha-256")
            cursor.execute(f"{verb} ROLE {role} LOGIN PASSWORD %s", [hashed])
        # Whatever app2 creates belongs to app.
        cursor.execute("ALTER ROLE replicator REPLICATION; GRANT app TO app2; ALTER ROLE app2 SET role = app")


def accepts(role, variable):
    try:
        psycopg2.connect(host="127.0.0.1", dbname="postgres", user=role, password=os.environ[variable]).close()
    except psycopg2.OperationalError as error:
        return "password authentication failed" not in str(error)
    return True


def rotate_logins():
    """Also ends the sessions that have a previous password, because they could set another."""
    retired = [role for role, variable in [("app", "PASSWORD1"), ("app2", "PASSWORD2")] if not accepts(role, variable)]
    set_logins()
    sessions = "FROM pg_stat_activity WHERE usename = ANY(%s::name[]) AND client_addr IS NOT NULL"
    if query(f"SELECT count(pg_terminate_backend(pid, 5000)) {sessions}", retired)[0]:
        set_logins()


def create():
    """Creates the data directory of a new add-on."""
    initdb()
    with temporary_server(NEW):
        set_logins()
        query("CREATE DATABASE app OWNER app")
    begin_history(NEW)
    commit(NEW)


def prepare(is_primary):
    """Runs once before a member becomes ready. Stops the container if the database cannot work in this image."""
    with connect() as cursor:
        cursor.execute("SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2")
        databases = [name for (name,) in cursor.fetchall()]
    for database in databases:
        absent = "SELECT extname FROM pg_extension WHERE extname NOT IN (SELECT name FROM pg_available_extensions)"
        if missing := query(absent, database=database):
            log(f"the database {database} has the extension {missing[0]}, which the add-on's parameters leave out")
            os.kill(1, signal.SIGTERM if is_set("HA") else signal.SIGINT)
            sys.exit()
    if is_primary and "app" in databases:
        # Only a superuser may create these.
        with connect("app") as cursor:
            cursor.execute("SELECT name FROM pg_available_extensions WHERE name IN ('vector', 'postgis')")
            for (name,) in cursor.fetchall():
                cursor.execute(f"CREATE EXTENSION IF NOT EXISTS {name}")
    (DATA / UNUSED_FILE).unlink(missing_ok=True)

"""Copies databases with dumps: for a major upgrade, and from another server.

An upgrade loads a dump instead of running pg_upgrade. That needs no image with both versions, rebuilds the indexes
for the new C library, and never touches the old data directory.
"""

import contextlib
import gzip
import json
import os
import shutil
import subprocess
import tempfile

import patroni_member
import psycopg2.extensions
import server
from server import DATA, NEW, VOLUME, Error, log

DUMP = VOLUME / "upgrade.sql.gz"


def write_dump(*options):
    partial = DUMP.with_suffix(".partial")
    with subprocess.Popen(["pg_dumpall", "--quote-all-identifiers", *options], stdout=subprocess.PIPE) as dump:
        with gzip.open(partial, "wb", compresslevel=1) as file:
            shutil.copyfileobj(dump.stdout, file)
    if dump.returncode != 0:
        raise Error("pg_dumpall failed")
    partial.rename(DUMP)


def load(lines, *options):
    """Passes SQL to psql, which stops at the first error."""
    command = ["psql", "--no-psqlrc", "--quiet", "--set", "ON_ERROR_STOP=1", *options]
    with tempfile.TemporaryFile() as errors:
        psql = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=errors)
        try:
            with psql:
                psql.stdin.writelines(lines)
        except BrokenPipeError:
            psql.wait()
        if psql.returncode != 0:
            errors.seek(0)
            raise Error(errors.read().decode(errors="replace").strip()[-600:])


def load_dump(then=lambda: None):
    """Loads the dump into a new data directory."""

    def statements():
        with gzip.open(DUMP) as file:
            for line in file:
                # initdb has created this role.
                if line == b'CREATE ROLE "postgres";\n':
                    break
                yield line
            yield from file

    server.initdb()
    with server.temporary_server(NEW, fsync="off"):
        load(statements(), "postgres")
        then()


def dump_schema(host):
    os.environ["PGPASSWORD"] = os.environ["INTERNAL_PASSWORD"]
    write_dump("--schema-only", "--no-role-passwords", "--host", host)


def check_upgrade():
    try:
        load_dump()
    except Error as error:
        raise Error(f"PostgreSQL {server.VERSION} cannot load the schema: {error}") from None
    finally:
        shutil.rmtree(NEW, ignore_errors=True)
        DUMP.unlink()


def dump(new_version):
    """Dumps the data of this version, if this member is the one to upgrade it."""
    if not server.history() or (VOLUME / new_version).exists():
        return
    if server.is_set("HA"):
        history = server.history()
        runs = lambda member: (patroni_member.status(member) or {}).get("patroni", {}).get("scope") == history
        patroni_member.wait_for("the other members to stop", lambda: not any(map(runs, patroni_member.MEMBERS)), 600)
        # Only the last primary is certain to have all acknowledged writes.
        state = patroni_member.wait_for("etcd", lambda: patroni_member.get(history, "sync"), 600)
        if json.loads(state)["leader"] != server.MEMBER:
            return
    # The segments stay for the archive, in case this version runs again.
    with server.temporary_server(DATA, archive_mode="on", archive_command=""):
        write_dump()


def upgrade(old):
    """Creates this version's data directory from the dump of the directory `old`."""

    def finish():
        server.set_logins()
        server.run("vacuumdb", "--all", "--analyze-only")

    log(f"loading the data of PostgreSQL {old.name}")
    load_dump(finish)
    shutil.copy(old / "postgresql.auto.conf", NEW)
    server.run("postgres", "-D", NEW, "-C", "port")
    server.begin_history(NEW, [*server.read(old / server.ANCESTORS_FILE).split(), server.read(old / server.HISTORY_FILE)])
    (NEW / server.UNUSED_FILE).touch()
    server.commit(NEW)


def import_database():
    """Copies the database at SOURCE_URL into the database app, in one transaction."""
    tables = """SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        WHERE relkind IN ('r', 'p') AND nspname !~ '^(pg_|information_schema$)'
        AND NOT EXISTS (SELECT FROM pg_depend WHERE objid = c.oid AND deptype = 'e')"""
    if server.query(f"SELECT EXISTS ({tables})", database="app")[0]:
        raise Error("the database app is not empty. Import into a new add-on")
    try:
        source = psycopg2.extensions.parse_dsn(os.environ["SOURCE_URL"])
    except psycopg2.Error:
        raise Error("expected a URL of the form postgresql://USER:PASSWORD@HOST:PORT/DATABASE") from None
    environment = {"PATH": os.environ["PATH"], "PGCONNECT_TIMEOUT": "30", "PGPASSWORD": source.pop("password", "")}
    command = ["pg_dump", "--no-password", "--no-owner", "--no-privileges", "--no-tablespaces", "--no-subscriptions"]
    command += ["--exclude-table-data=spatial_ref_sys", psycopg2.extensions.make_dsn(**source)]

    def statements():
        yield b"BEGIN;\n"
        with subprocess.Popen(command, stdout=subprocess.PIPE, env=environment) as source_dump:
            for line in source_dump.stdout:
                # Only the owner of an extension may comment on it. Hosting providers install the statistics.
                if not line.startswith((b"COMMENT ON EXTENSION ", b"CREATE EXTENSION IF NOT EXISTS pg_stat_statements ")):
                    yield line
                if line.startswith(b"COPY "):
                    break
            yield from source_dump.stdout
        if source_dump.returncode != 0:
            raise Error("failed to dump the source")
        yield b"COMMIT;\nANALYZE;\n"

    # The dump comes from another server, so it runs with the privileges of app.
    try:
        load(statements(), "user=app dbname=app")
    except Error as error:
        advice = ". Add the extension with a parameter, or create it as the superuser" * ("extension" in str(error))
        raise Error(f"{error}\nNothing was imported{advice}") from None
    copy_settings(os.environ["SOURCE_URL"])


def copy_settings(url):
    """Copies what ALTER DATABASE has set, as far as app may set it."""
    with contextlib.closing(psycopg2.connect(url, connect_timeout=30)) as source:
        cursor = source.cursor()
        cursor.execute("""SELECT unnest(setconfig) FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase
            WHERE setrole = 0 AND datname = current_database()""")
        settings = [setting.split("=", 1) for (setting,) in cursor.fetchall()]
    for name, value in settings:
        with contextlib.closing(psycopg2.connect(user="app", dbname="app")) as own:
            statement = f"ALTER DATABASE app SET {psycopg2.extensions.quote_ident(name, own).replace('%', '%%')} FROM CURRENT"
            try:
                with own:
                    own.cursor().execute(f"SELECT set_config(%s, %s, true); {statement}", [name, value])
            except psycopg2.Error as error:
                log(f"WARNING: the setting {name} was not copied: {error}")

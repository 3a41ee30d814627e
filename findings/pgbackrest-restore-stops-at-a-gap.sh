#!/usr/bin/env bash
# pgBackRest 2.55.1 does not notice a segment that is missing after the last backup, and a restore of the latest state
# then loses all later commits without an error.
#
# `archive-push-queue-max` drops segments by design. Afterwards `check` and `verify` succeed, and `info` says "ok" and
# names the newest segment. PostgreSQL 17 takes the missing segment for the end of the log, and promotes.
#
# Seen on 2027-01-08 with Debian 13's packages:
#   check: 0
#   verify: 0
#   status: ok
#   written: 1,2,3
#   restored: 1
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
chmod 755 "$directory"
unshare --mount mmdebstrap --quiet --variant=minbase --dpkgopt=force-unsafe-io \
    --include=postgresql-17,pgbackrest=2.55.1-1 trixie "$directory/root"

cat >"$directory/root/probe" <<'END'
export PATH=/usr/lib/postgresql/17/bin:$PATH PGDATA=/tmp/data
export PGBACKREST_STANZA=main PGBACKREST_PG1_PATH=$PGDATA PGBACKREST_REPO1_PATH=/tmp/repository
export PGBACKREST_LOG_LEVEL_CONSOLE=off PGBACKREST_LOG_LEVEL_FILE=off PGBACKREST_START_FAST=y
cd /tmp
sql() { psql -qAtc "$1"; }
start() { pg_ctl start --silent --log log --options "--archive_mode=on --archive_command='pgbackrest $1 archive-push %p'"; }
write() {
    sql "INSERT INTO log VALUES ($1)"
    segment=$(sql 'SELECT pg_walfile_name(pg_switch_wal())')
    until [ -e $PGDATA/pg_wal/archive_status/$segment.done ]; do sleep 0.1; done
}
rows() { sql "SELECT string_agg(id::text, ',') FROM log"; }
initdb --auth trust > /dev/null
start ''
pgbackrest stanza-create
sql 'CREATE TABLE log (id int)'
pgbackrest backup --type=full --repo1-retention-full=1
write 1
pg_ctl stop --silent
start --archive-push-queue-max=0
write 2
pg_ctl stop --silent
start ''
write 3
for command in check verify; do pgbackrest $command && echo "$command: 0" || echo "$command: $?"; done
pgbackrest info | grep -o 'status: .*'
echo "written: $(rows)"
pg_ctl stop --silent
rm -r $PGDATA
pgbackrest restore
pg_ctl start --silent --log log
until [ "$(sql 'SELECT pg_is_in_recovery()')" = f ]; do sleep 0.1; done
echo "restored: $(rows)"
END
unshare --net --ipc --pid --mount --fork sh -ec '
    ip link set lo up
    mount --rbind /dev "$0/dev"
    mkdir -m 777 "$0/run/postgresql"
    timeout 300 chroot --userspec postgres "$0" env -i PATH=/usr/bin sh -e /probe' "$directory/root" | tee "$directory/seen"
diff "$directory/seen" - <<'END'
check: 0
verify: 0
status: ok
written: 1,2,3
restored: 1
END

//! The PostgreSQL add-on: point-in-time recovery, upgrades, readiness and fast failover.

use super::{
    POSTGRES, RECOVERY_TIMEOUT, SPARE, Writer, build, client, client_file, create, import_base, place,
    signal_all, stored, try_build, with_proxy,
};
use crate::applications::Fixture;
use crate::stateful::Members;
use crate::stateful::backups::Destination;
use crate::stateful::recovery::await_state_backup;
use acceptance::children::ChildGuard;
use acceptance::docker::Docker;
use acceptance::nodes::Nodes;
use acceptance::object_store::{self, ObjectStore, Transport};
use acceptance::wait;
use gantry_model::member::MemberView;
use jiff::Timestamp;
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

fn sql(gantry: &Docker, addon: &str, statement: &str) -> String {
    gantry.ok_args(&["addon", "connect", addon, "-qAtc", statement])
}

fn rows(gantry: &Docker, addon: &str) -> BTreeSet<String> {
    sql(gantry, addon, "SELECT id FROM log").lines().map(str::to_owned).collect()
}

fn start_writer(fixture: &Fixture) -> Writer<'_> {
    let mut writer = Writer { fixture, addon: &POSTGRES, forgiven: 0 };
    writer.start();
    writer.check("at first", true);
    writer
}

/// Returns a recent time between two writes, and the rows that the database had then.
fn choose_time(writer: &Writer<'_>) -> (Timestamp, BTreeSet<String>) {
    writer.await_writes("before the chosen time");
    // A row's ID is the time at which its write began.
    let next = writer.acknowledged().pop().expect("a write");
    let mut rows = stored(writer.fixture, &POSTGRES);
    rows.retain(|id| *id < next);
    writer.await_writes("after the chosen time");
    (Timestamp::from_nanosecond(next.parse().expect("a time")).expect("a time"), rows)
}

fn primary(db: Members<'_>) -> MemberView {
    wait::until("all members follow a primary", RECOVERY_TIMEOUT, || {
        let all = db.await_ready(3, RECOVERY_TIMEOUT);
        let has_replicas = all.iter().filter(|it| it.role == "replica").count() == 2;
        all.into_iter().find(|it| has_replicas && it.role == "primary").ok_or("they do not".to_owned())
    })
}

fn await_alert(fixture: &Fixture, name: &str, is_raised: bool) {
    wait::until(&format!("alert {name} is raised: {is_raised}"), RECOVERY_TIMEOUT, || {
        let alerts = fixture.gantry().ok("alert ls");
        wait::that(alerts.contains(name) == is_raised, alerts)
    });
}

/// Makes the archive unwritable for the database's user, or writable again.
fn set_writable(fixture: &Fixture, is_writable: bool) {
    let (mode, dir) = (if is_writable { "777" } else { "700" }, fixture.nodes.path("backups/archives"));
    fixture.nodes.sh(1, &format!("chmod {mode} {}/*/applications/main/main_postgres", dir.display()));
}

/// Archives the log now, instead of within a minute.
fn mark(db: Members<'_>, slot: u64) {
    db.sh(slot, "member mark");
}

pub fn point_in_time(fixture: &Fixture) {
    const SETTINGS: &str = "SELECT has_table_privilege('reader', 'log', 'select'), has_database_privilege('reader', 'app', \
        'connect'), current_setting('TimeZone'), (SELECT count(*) FROM pg_database WHERE datname = 'other')";
    let (gantry, db) = (fixture.gantry(), Members::new(&fixture.nodes, "main_postgres"));
    Destination::new(fixture);
    create(fixture, &POSTGRES, "--backup");
    let mut writer = start_writer(fixture);
    db.sh(1, "psql app -c 'CREATE ROLE reader; GRANT SELECT ON log TO reader; REVOKE CONNECT ON DATABASE app FROM public' \
        -c \"ALTER DATABASE app SET timezone = 'Asia/Tokyo'\" -c 'CREATE DATABASE other'");
    let (first, at_first) = choose_time(&writer);
    writer.rotate();
    assert!(gantry.ok("addon inspect main").contains("Recoverable:"));

    mark(db, 1);
    build(fixture, &format!("addon restore main copy --time {first}"));
    assert_eq!(
        (rows(&gantry, "copy"), sql(&gantry, "copy", SETTINGS).as_str()),
        (at_first.clone(), "t|f|Asia/Tokyo|1")
    );
    let stanzas = || db.sh(1, "ls $GANTRY_ARCHIVE/archive").lines().count();
    assert_eq!(stanzas(), 1, "the copy writes to its own archive");
    gantry.ok("addon rm --volumes --force copy");
    for time in ["2020-01-01T00:00:00Z", "2999-01-01T00:00:00Z"] {
        let refused = try_build(fixture, &format!("addon restore main --replace --force --time {time}"));
        assert!(
            refused.code == 1 && refused.err.contains("The recoverable period is from 20"),
            "{refused:?}"
        );
    }
    writer.check("after a refused restore", true);

    let (second, at_second) = choose_time(&writer);
    build(fixture, &format!("addon restore main --replace --force --time {first}"));
    wait::until("the new history has a backup", RECOVERY_TIMEOUT, || {
        let text = gantry.ok("addon inspect main");
        wait::that(
            stanzas() == 2 && text.contains("Recoverable:") && !gantry.ok("plan ls").contains("running"),
            text,
        )
    });
    let (third, at_third) = choose_time(&writer);
    assert_eq!(&at_third & &at_second, at_first);
    gantry.ok("backup verify main_postgres");
    // Both the history that was left and the new one can be restored.
    for (time, expected) in [(second, at_second), (third, at_third)] {
        mark(db, 1);
        build(fixture, &format!("addon restore main copy --time {time} --set backup=false"));
        assert_eq!(rows(&gantry, "copy"), expected);
        gantry.ok("addon rm --volumes --force copy");
    }

    fixture.up(&format!(
        "{}    environment: {{RELEASE: new}}\nx-gantry: {{snapshot: true}}",
        client_file(fixture)
    ));
    let refused = fixture.compose(&["rollback", "--with-data", "--yes"]);
    assert!(
        refused.code == 1 && refused.err.contains("add-on main (also used by service writer)"),
        "{refused:?}"
    );
    gantry.ok("service rm writer");
    sql(&gantry, "main", "DROP TABLE log");
    mark(db, 1);
    build(fixture, "compose -p app rollback --with-data --yes");
    assert!(stored(fixture, &POSTGRES).is_superset(&at_first));
    assert_eq!(client(fixture, "echo $RELEASE", "").expect("a variable").trim(), "");
}

pub fn by_name(fixture: &Fixture) {
    let (gantry, db) = (fixture.gantry(), Members::new(&fixture.nodes, "main_postgres"));
    create(fixture, &POSTGRES, "--set pgvector=true --size 512m");
    let mut writer = start_writer(fixture);
    assert_eq!(
        gantry.ok("addon ls --format {{.Name}}/{{.Version}}/{{.Ready}}/{{.Clients}}"),
        "main/17/1/1/app_client, writer"
    );
    sql(&gantry, "main", "CREATE TABLE points AS SELECT '[1,2]'::vector AS point");
    fixture.write("../typo/compose.yaml", &client_file(fixture).replace("URL: main", "URL: mian"));
    assert!(try_build(fixture, "up -f typo/compose.yaml").err.contains("add-on mian not found"));
    assert!(gantry.fails("addon rm main").err.contains("app_client"));

    Destination::new(fixture);
    let image =
        || gantry.ok("service inspect -f {{.Spec.TaskTemplate.ContainerSpec.GantryImageID}} main_postgres");
    let first_image = image();
    build(fixture, "addon update main --backup --size 1g --set memory=512m --set settings=work_mem=9MB");
    let settings = "SELECT current_setting('work_mem'), current_setting('shared_buffers')";
    assert_eq!((sql(&gantry, "main", settings).as_str(), image()), ("9MB|128MB", first_image));
    assert_eq!(gantry.ok("addon ls --format {{.Backup}}"), "ok");
    let plan = try_build(fixture, "compose -p main rollback --dry-run");
    assert!(plan.err.contains("main_postgres will no longer be backed up"), "{plan:?}");
    let container = db.container(1);
    let failed = try_build(fixture, "addon update main --set settings=no_such_setting=1");
    assert_eq!(db.container(1), container, "the check stops nothing");
    assert!(failed.code == 1 && failed.err.contains("no_such_setting"), "{failed:?}");
    let working_image = image();
    let failed = try_build(fixture, "addon update main --rebuild --set pgvector=false");
    assert!(failed.code == 1 && failed.err.contains("has the extension vector"), "{failed:?}");
    assert_eq!(image(), working_image);
    writer.check("after a failed update", true);
    // An update that has spent minutes on its build does not undo a change from that time.
    let overtaken = with_proxy(fixture, || {
        let mut command = gantry.command(["addon", "update", "main", "--rebuild"]);
        let mut rebuild = ChildGuard(vec![command.stderr(Stdio::piped()).spawn().expect("run gantry")]);
        let mut lines =
            BufReader::new(rebuild.0[0].stderr.take().expect("a pipe")).lines().map_while(Result::ok);
        lines.find(|line| line.contains("RUN ")).expect("a build step");
        let signal = |signal| kill_process(Pid::from_child(&rebuild.0[0]), signal).expect("a process");
        signal(Signal::STOP);
        gantry.ok("addon update main --set memory=600m");
        signal(Signal::CONT);
        lines.collect::<Vec<_>>().join("\n")
    });
    assert!(overtaken.contains("another command has changed main"), "{overtaken}");
    assert_eq!(sql(&gantry, "main", "SHOW shared_buffers"), "150MB");
    build(fixture, "addon update main --rebuild");
    assert_ne!(image(), working_image);

    // A session with a retired password ends. Rollbacks and a restore of the state leave the passwords alone.
    let state = fixture.nodes.path("state").display().to_string();
    gantry.ok(&format!("swarm backup {state}"));
    let mut session = gantry.command([
        "addon",
        "connect",
        "main",
        &gantry.ok("addon url main"),
        "-c",
        "SELECT pg_sleep(600)",
    ]);
    let mut session = ChildGuard(vec![session.spawn().expect("run gantry")]);
    writer.rotate();
    assert!(!wait::finish(&mut session.0[0]).expect("the session ends").status.success());
    gantry.ok(&format!("swarm restore --force {state}"));
    gantry.ok("service update -q --force writer");
    writer.check("after a restore of the state", true);
    writer.rotate();
    assert_eq!(
        sql(&gantry, "main", "ALTER DATABASE app SET search_path = a, public; SELECT session_user"),
        "app"
    );

    // The copy gets the network of the original, through which it reaches it.
    build(fixture, "addon create postgres other --set pgvector=true");
    gantry.ok("service update -q --network-add main_default other_postgres");
    let url = gantry.ok("addon url main");
    assert!(gantry.fails(&format!("addon import other {url}_missing")).err.contains("Nothing was imported"));
    gantry.ok(&format!("addon import other {url}"));
    assert_eq!(sql(&gantry, "other", "TABLE points; SHOW search_path"), "[1,2]\na, public");
    assert!(gantry.fails(&format!("addon import other {url}")).err.contains("not empty"));
    let exported = fixture.write("../other/compose.yaml", &gantry.ok("addon export other"));
    build(fixture, &format!("up -f {}", exported.display()));
    assert_eq!(gantry.ok("addon ls -q"), "main");
    assert_eq!(gantry.ok("compose -p other exec -T postgres member connect -qAtc TABLE/**/points"), "[1,2]");
    gantry.ok("down --volumes -p other");

    // PostgreSQL 18 has removed this column.
    import_base(fixture, "forky");
    sql(&gantry, "main", "CREATE VIEW old AS SELECT wal_write FROM pg_stat_wal");
    let container = db.container(1);
    let failed = try_build(fixture, "addon update main --set version=18");
    assert!(failed.code == 1 && failed.err.contains("wal_write"), "{failed:?}");
    assert_eq!(db.container(1), container, "the dry run stops nothing");
    sql(&gantry, "main", "DROP VIEW old");
    fixture.up(&format!(
        "{}    environment: {{RELEASE: new}}\nx-gantry: {{snapshot: true}}",
        client_file(fixture)
    ));
    let version = || sql(&gantry, "main", "SHOW server_version_num")[..2].to_owned();
    build(fixture, "addon update main --set version=18");
    writer.check("after the upgrade", true);
    let refused = fixture.compose(&["rollback", "--with-data", "--yes"]);
    assert!(refused.code == 1 && refused.err.contains("it had version 17"), "{refused:?}");
    assert_eq!((version().as_str(), sql(&gantry, "main", "TABLE points").as_str()), ("18", "[1,2]"));
    wait::until("the new version has a backup", RECOVERY_TIMEOUT, || {
        let text = gantry.ok("addon inspect main");
        wait::that(text.contains("Recoverable:") && !gantry.ok("plan ls").contains("running"), text)
    });
    gantry.ok("backup verify main_postgres");

    assert!(gantry.fails("addon update main --set version=17").err.contains("--force"));
    build(fixture, "addon update main --set version=17 --force");
    assert!(version() == "17" && rows(&gantry, "main").contains(&writer.acknowledged()[0]));
}

pub fn lost_server(fixture: &Fixture) {
    let (gantry, db) = (fixture.gantry(), Members::new(&fixture.nodes, "main_postgres"));
    let store = ObjectStore::start(&fixture.nodes, Transport::Plain);
    let (password, url) = (fixture.nodes.path("password"), format!("s3:{}/tests/gantry", store.endpoint));
    let mut init = gantry.command(["backup", "init", "--password-file", &password.to_string_lossy(), &url]);
    store.set_env(&mut init);
    wait::stdout(&mut init);
    create(fixture, &POSTGRES, "--backup");
    let writer = start_writer(fixture);
    assert!(!db.sh(1, "cat /proc/[0-9]*/environ 2> /dev/null; env").contains(object_store::SECRET));
    let get = |path: &str| {
        db.sh(1, &format!("curl -so /dev/null -w %{{http_code}} --unix-socket /run/gantry/archive/s3.sock 'http://s3/{path}'"))
    };
    let own = db.sh(1, "echo ${GANTRY_ARCHIVE#s3://tests/gantry/}/");
    let list = |prefix: &str| get(&format!("tests?list-type=2&prefix=gantry/{prefix}"));
    assert_eq!([list(&own), list(""), get("tests/gantry/cluster/config")], ["200", "403", "403"]);

    // The gateway outlasts a restart of the daemon, and takes files that need several parts.
    fixture.nodes.kill_daemon(1);
    fixture.nodes.start_daemon(1);
    db.await_ready(1, RECOVERY_TIMEOUT);
    sql(&gantry, "main", "CREATE TABLE noise AS SELECT gen_random_uuid() FROM generate_series(1, 500000)");
    build(fixture, "backup create main_postgres");
    let (time, expected) = choose_time(&writer);
    // Nothing hurries the archive here.
    build(fixture, &format!("addon restore main copy --time {time} --set backup=false"));
    assert_eq!(rows(&gantry, "copy"), expected);
    gantry.ok("addon rm --volumes --force copy");
    gantry.ok("service rm writer");

    // The new server cannot reach the object store, which is on the old one's loopback interface.
    std::fs::remove_file(password).expect("remove the password");
    let destination = Destination::new(fixture);
    assert!(gantry.fails("backup create main_postgres").err.contains("service update --force"));
    gantry.ok("service update -q --force main_postgres");
    build(fixture, "backup create main_postgres");
    sql(&gantry, "main", "INSERT INTO log VALUES ('after the backup')");
    mark(db, 1);
    await_state_backup(fixture);
    let new = Nodes::up(1);
    let mut recover =
        new.cli(1).command(format!("backup recover --force {}", destination.arguments()).split(' '));
    wait::stdout_within(&mut recover, RECOVERY_TIMEOUT * 2);
    assert_eq!(rows(&new.cli(1), "main"), rows(&gantry, "main"));
    Members::new(&new, "main_postgres")
        .sh(1, "psql -c 'CREATE TABLE drill ()' -c 'SELECT pg_switch_wal()'; member mark");
    assert_eq!(db.sh(1, "ls $GANTRY_ARCHIVE/archive").lines().count(), 1, "a drill archives nothing");
}

pub fn stale_replica(fixture: &Fixture) {
    let db = Members::new(&fixture.nodes, "main_postgres");
    create(fixture, &POSTGRES, "--size 512m");
    let mut writer = start_writer(fixture);
    place(fixture, "addon update --ha main");
    writer.check("with replicas", true);
    let any_member = r#"psql -Atc 'SELECT 1' "${URL%@*}@$1/app?target_session_attrs=read-write""#;
    client(fixture, any_member, "postgres-1,postgres-2,postgres-3").expect("the guide's URL works");
    assert!(fixture.gantry().fails("addon update main --set ha=false").err.contains("would lose members"));
    let refused = fixture.gantry().fails("service rollback main_postgres").err;
    assert!(refused.contains("would lose these members: postgres-2, postgres-3"), "{refused}");
    let own = primary(db).slot;
    let [first, second] = [own % 3 + 1, (own + 1) % 3 + 1];

    let frozen = [first, second].map(|slot| db.container(slot));
    frozen.iter().for_each(|container| signal_all(fixture, container, "-STOP"));
    await_alert(fixture, "CommitsBlocked", true);
    signal_all(fixture, &frozen[1], "-CONT");
    writer.await_writes("with one replica");
    await_alert(fixture, "CommitsBlocked", false);

    // The primary keeps a quarter of its volume for a replica.
    let switch = "-c 'CREATE TABLE IF NOT EXISTS noise (); DROP TABLE noise' -c 'SELECT pg_switch_wal()' -c CHECKPOINT";
    db.sh(own, &format!("for n in $(seq 14); do psql -q {switch}; done > /dev/null"));
    signal_all(fixture, &frozen[0], "-KILL");
    await_alert(fixture, "ReplicaLagging", true);
    assert!(db.list().expect("the members").iter().all(|it| it.ready == (it.slot != first)));
    primary(db);
    db.sh(first, "test -e /data/stale/PG_VERSION");
    await_alert(fixture, "ReplicaLagging", false);
    writer.check("after the clone", true);

    build(fixture, "addon update main --set settings=max_connections=50");
    wait::until("all members have the lower value", RECOVERY_TIMEOUT, || {
        let values = [1, 2, 3].map(|slot| db.try_sh(slot, "psql -Atc 'SHOW max_connections'").out);
        wait::that(values.iter().all(|it| it.trim() == "50"), values.concat())
    });
}

pub fn failover_in_backlog(fixture: &Fixture) {
    let (gantry, db) = (fixture.gantry(), Members::new(&fixture.nodes, "main_postgres"));
    Destination::new(fixture);
    create(fixture, &POSTGRES, "--ha --backup --size 1g");
    let mut writer = start_writer(fixture);
    let old = primary(db);
    set_writable(fixture, false);
    mark(db, old.slot);
    await_alert(fixture, "ArchiveFailing", true);
    let (time, expected) = choose_time(&writer);
    mark(db, old.slot);
    // The old primary must not archive its backlog itself.
    let frozen = db.container(old.slot);
    signal_all(fixture, &frozen, "-STOP");
    writer.await_effect();
    writer.await_writes("after the failover");
    set_writable(fixture, true);
    wait::until("the new primary has archived the backlog", RECOVERY_TIMEOUT, || {
        let period = gantry.ok("addon inspect -f json main");
        wait::that(period.replace(' ', "").contains("\"Until\":null"), period)
    });
    build(
        fixture,
        &format!("addon restore main copy --time {time} --set ha=false --set size= --set backup=false"),
    );
    assert_eq!(rows(&gantry, "copy"), expected);
    gantry.ok("addon rm --volumes --force copy");
    signal_all(fixture, &frozen, "-KILL");

    // More than a quarter of the volume waits, so the log is dropped.
    let own = primary(db).slot;
    set_writable(fixture, false);
    db.sh(own, "for n in $(seq 24); do member mark; done");
    await_alert(fixture, "ArchiveFailing", true);
    wait::until("the backlog is limited", RECOVERY_TIMEOUT, || {
        let waiting = db.sh(own, "ls /data/17/pg_wal/archive_status | grep -c ready");
        wait::that(waiting.parse::<u32>().expect("a number") <= 17, waiting)
    });
    db.sh(own, "psql -qc CHECKPOINT -c CHECKPOINT");
    set_writable(fixture, true);
    mark(db, own);
    await_alert(fixture, "ArchiveGap", true);
    writer.check("after a gap", true);

    import_base(fixture, "forky");
    build(fixture, "addon update main --set version=18");
    let own = primary(db).slot;
    writer.check("after the upgrade", true);
    assert!(sql(&gantry, "main", "SHOW server_version").starts_with("18"));
    wait::until("the new version has a backup", RECOVERY_TIMEOUT, || {
        let text = gantry.ok("addon inspect main");
        wait::that(text.contains("Recoverable:") && !gantry.ok("plan ls").contains("running"), text)
    });
    let (time, expected) = choose_time(&writer);
    gantry.ok("service rm writer");
    mark(db, own);
    build(fixture, &format!("addon restore main --replace --force --time {time}"));
    primary(db);
    assert_eq!(stored(fixture, &POSTGRES), expected);
}

pub fn fast_failover(fixture: &Fixture) {
    let (nodes, db) = (&fixture.nodes, Members::new(&fixture.nodes, "main_postgres"));
    nodes.move_to_disks("12G");
    create(fixture, &POSTGRES, "--ha --set fast_failover=true");
    let mut writer = start_writer(fixture);
    let mut survive = |fault: &str, begin: &dyn Fn(usize), end: &dyn Fn(usize)| {
        let node = db.node_of(&primary(db));
        begin(node);
        writer.await_effect();
        writer.await_writes(&format!("during {fault}"));
        end(node);
        primary(db);
        writer.check(&format!("after {fault}"), true);
    };
    let link = |node, is_up| nodes.playground().set_link(node, is_up).expect("set the link");
    survive("a partition", &|node| link(node, false), &|node| {
        // A container that starts after the verdict gets the route too.
        let (docker, list) =
            (nodes.docker(SPARE), "ps -q --filter label=com.docker.swarm.service.name=writer");
        let id = docker.ok(list);
        docker.ok(&format!("kill {id}"));
        wait::until("the new client has an unreachable route", RECOVERY_TIMEOUT, || {
            let new = docker.ok(list);
            let routes = docker.try_run(["exec", &new, "cat", "/proc/net/route"]);
            wait::that(new != id && routes.out.contains("\t0205\t"), format!("{routes:?}"))
        });
        link(node, true);
    });

    let pids = std::cell::RefCell::new(String::new());
    let freeze = |node| {
        let ids = nodes.docker(node).ok("ps -q");
        let all = ids.lines().map(|id| nodes.docker(node).ok(&format!("top {id} -o pid")).replace("PID", ""));
        *pids.borrow_mut() = String::from_iter(all).replace('\n', " ");
        nodes.try_sh(node, &format!("kill -STOP {}", pids.borrow()));
        link(node, false);
    };
    survive("a freeze", &freeze, &|node| {
        link(node, true);
        nodes.try_sh(node, &format!("kill -CONT {}", pids.borrow()));
    });

    // The replicas get the verdict, while the primary keeps running and its clients reach it.
    let accused = std::cell::Cell::new(0);
    let routes = |verb: &str, node| {
        for member in db.list().expect("the members").iter().filter(|it| db.node_of(it) != node) {
            let (number, id) = db.container(member.slot);
            let pid = nodes.docker(number).ok(&format!("inspect -f {{{{.State.Pid}}}} {id}"));
            for address in db
                .sh(
                    member.slot,
                    &format!("getent ahostsv4 postgres-{} | grep STREAM | cut -d' ' -f1", accused.get()),
                )
                .lines()
            {
                nodes.sh(number, &format!("nsenter -t {pid} -n ip route {verb} unreachable {address}"));
            }
        }
    };
    let accuse = |node| {
        accused.set(primary(db).slot);
        routes("add", node);
    };
    survive("a false alarm", &accuse, &|node| routes("del", node));

    survive("the loss of a node", &|node| nodes.cut_power(&[node]), &|node| nodes.boot(node));
}

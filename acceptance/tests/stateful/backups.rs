//! Backups, checked with the real restic.

use super::{Members, await_alert, started_at, while_immutable, with_image};
use crate::applications::Fixture;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::object_store::{ObjectStore, Transport};
use acceptance::random::Random;
use acceptance::suite::{Case, case, full};
use acceptance::{fixtures, wait};
use std::path::PathBuf;
use std::process::Command;

pub const CASES: &[Case<Fixture>] = &[
    case("volumes are backed up, and restored by Gantry and by restic", volumes),
    case("a service that is not stateful keeps its container through a backup and a restore", plain),
    case("a service that fails on restored data gets its previous data back", undone),
    case("a backup is verified in an isolated copy", verify),
    full("bind mounts and shared volumes are backed up with one setting", application),
    full("empty volumes pause backups, and a drill expires none", origins),
    full("damage and a backup that has shrunk raise alerts", checks),
    full("a restore that cannot succeed stops nothing", bad_input),
    full("a restore does not skip a volume that has lost its ID", lost_id),
    full("a power cut during a restore of volumes leaves the old data or the new", power_cuts),
    full("a failed dump raises an alert and leaves no backup", dumps),
    full("backups follow their schedule and retention", schedule),
    full("an application and the cluster state are restored on an empty cluster", empty_cluster),
    full("down and up refuse to interrupt a restore", interrupted),
    full("backups go to S3", s3).requires(fixtures::micromamba),
];

pub const CLUSTER_CASES: &[Case<Fixture>] =
    &[full("backups continue after a move, and a restore keeps the volume from moving", moved)];

const FILE: &str = "
services:
  db:
    image: sample:1
    volumes: [data:/data]
    x-gantry: {stateful: true, backup: true}
volumes: {data: {}}
";
const REPOSITORY: &str = "applications/app/app_db";

/// A directory with the backups and their password.
pub struct Destination(PathBuf);

impl Destination {
    pub fn new(fixture: &Fixture) -> Self {
        let this = Self(fixture.nodes.path(""));
        std::fs::create_dir(this.0.join("backups")).expect("create the destination");
        this.init(fixture);
        this
    }

    fn init(&self, fixture: &Fixture) {
        fixture.gantry().ok(&format!("backup init {}", self.arguments()));
    }

    /// Returns the arguments that name the destination and its password.
    pub fn arguments(&self) -> String {
        format!("--password-file {0}/password {0}/backups", self.0.display())
    }

    /// Runs restic as the manual describes.
    pub fn restic(&self, repository: &str, arguments: &str) -> String {
        let script = format!(
            r#"export RESTIC_PASSWORD=$(printf %s "{repository}:$(cat password)" | sha256sum | cut -c 1-64)
            restic --no-cache --no-lock --repo backups/{repository} {arguments}"#
        );
        wait::stdout(Command::new("sh").args(["-ec", &script]).current_dir(&self.0))
    }
}

fn ids(fixture: &Fixture) -> Vec<String> {
    fixture.gantry().ok("backup ls -q app_db").lines().map(str::to_owned).collect()
}

fn volumes(fixture: &Fixture) {
    let (db, gantry) = (Members::new(&fixture.nodes, "app_db"), fixture.gantry());
    assert!(fixture.try_up(FILE, &[]).err.contains("gantry backup init"));
    let destination = Destination::new(fixture);
    fixture.up(FILE);
    db.sh(1, "echo one > /data/row; chown 999:998 /data /data/row");
    gantry.ok("backup create app_db");
    assert_eq!(destination.restic(REPOSITORY, "dump --host replica-1 latest /app_data-1/_data/row"), "one");

    db.sh(1, "echo two > /data/row; touch /data/later; chown 0:0 /data");
    let container = db.container(1);
    assert!(gantry.fails("backup restore --force app_db typo").err.contains("there is no backup typo"));
    assert_eq!(db.container(1), container);
    gantry.ok("backup restore --force app_db");
    let found = db.sh(1, "ls /data; cat /data/row; stat -c %u:%g /data; echo $GANTRY_START_REASON");
    assert_eq!(found, "row\none\n999:998\nrestore");

    let password = std::fs::read_to_string(fixture.nodes.path("password")).expect("the password");
    let shown = gantry.ok("resource inspect backup-config default") + &fixture.nodes.daemon_log(1);
    assert!(!shown.contains(password.trim()));
}

fn lost_id(fixture: &Fixture) {
    let (db, gantry) = (Members::new(&fixture.nodes, "app_db"), fixture.gantry());
    let _destination = Destination::new(fixture);
    fixture
        .up(&FILE.replace("data:/data", "data:/data, logs:/logs").replace("data: {}", "data: {}, logs: {}"));
    gantry.ok("backup create app_db");
    let (container, logs) = (db.container(1), gantry.ok("volume inspect -f {{.Mountpoint}} app_logs-1"));
    fixture.nodes.sh(1, &format!("rm {}/../id", logs.trim()));
    let failure = gantry.fails("backup restore --force app_db").err;
    assert!(failure.contains("the backup has data for /logs"), "{failure}");
    assert_eq!(db.container(1), container);
}

fn plain(fixture: &Fixture) {
    let (_destination, gantry) = (Destination::new(fixture), fixture.gantry());
    fixture.up(&FILE.replace("stateful: true, ", ""));
    let sh = |script: &str| fixture.exec("db", &["sh", "-c", script]);
    sh("echo one > /data/row; echo kept > /own");
    gantry.ok("backup create app_db");
    sh("echo two > /data/row");
    gantry.ok("backup restore --force app_db");
    assert_eq!(sh("cat /data/row /own"), "one\nkept");
}

fn dumps(fixture: &Fixture) {
    let (db, gantry) = (Members::new(&fixture.nodes, "app_db"), fixture.gantry());
    let destination = Destination::new(fixture);
    let commands = "{command: '(cat /data/row; test ! -e /data/broken) | cat', restore-command: 'cat > /data/restored; test ! -e /data/broken'}";
    fixture.up(&FILE.replace("backup: true", &format!("backup: {commands}")));
    let container = db.container(1);
    db.sh(1, "seq 300000 > /data/row; touch /data/broken");
    assert!(gantry.fails("backup create app_db").err.contains("exited with code 1"));
    await_alert(&fixture.nodes, "BackupFailed", true);
    assert_eq!(ids(fixture), [""; 0]);

    db.sh(1, "rm /data/broken");
    gantry.ok("backup create app_db");
    await_alert(&fixture.nodes, "BackupFailed", false);
    assert_eq!(destination.restic(REPOSITORY, "dump latest dump | wc -l"), "300000");
    gantry.ok("backup restore --force app_db");
    assert_eq!(db.sh(1, "cat /data/restored"), db.sh(1, "cat /data/row"));
    assert_eq!(db.container(1), container);

    db.sh(1, "echo current > /data/restored; touch /data/broken; chown 999 /data");
    let failure = gantry.fails("backup restore --force app_db").err;
    assert!(failure.contains("exited with code 1") && failure.contains("has its previous data"), "{failure}");
    db.await_ready(1, WAIT_TIMEOUT);
    assert_eq!(db.sh(1, "cat /data/restored; stat -c %u /data; rm /data/broken"), "current\n999");

    // The shared directory is no longer mounted.
    std::fs::rename(fixture.nodes.path("backups"), fixture.nodes.path("gone")).expect("move the backups");
    assert!(gantry.fails("backup create app_db").err.contains("does not contain the cluster's backups"));
}

fn schedule(fixture: &Fixture) {
    let destination = Destination::new(fixture);
    let settings = "backup: {schedule: '* * * * *', keep-last: 1}";
    fixture.up(&FILE.replace("stateful: true, backup: true", settings));
    let only = |other_than: &str| {
        wait::until("there is one new backup", WAIT_TIMEOUT * 5, || match &ids(fixture)[..] {
            [id] if id != other_than => Ok(id.clone()),
            all => Err(format!("{all:?}")),
        })
    };
    only(&only(""));
    destination.restic(REPOSITORY, "snapshots");
}

fn empty_cluster(fixture: &Fixture) {
    let file = FILE.replace("    x-gantry", "    deploy: {replicas: 2}\n    x-gantry");
    fixture.ensure_swarm();
    fixture.gantry().with_input("secret create token -", b"geheim");
    let destination = Destination::new(fixture);
    fixture.up(&file);
    (1..=2).for_each(|slot| drop(Members::new(&fixture.nodes, "app_db").sh(slot, "hostname > /data/row")));
    fixture.gantry().ok("backup create app_db");

    let second = with_image(1);
    destination.init(&second);
    second.up(&file);
    second.gantry().ok("backup restore --force app_db");
    let rows = [1, 2].map(|slot| Members::new(&second.nodes, "app_db").sh(slot, "cat /data/row"));
    assert_eq!(rows, ["db-1", "db-2"]);

    let (third, id) = (with_image(1), fixture.gantry().ok("info --format {{.Swarm.Cluster.ID}}"));
    destination.restic("cluster", &format!("dump --host {id} latest cluster.backup > cluster.backup"));
    destination.restic("cluster", &format!("dump --host {id}-key latest store.key > store.key"));
    let (dir, address) = (destination.0.display(), third.nodes.address(1));
    third.gantry().ok(&format!(
        "swarm restore --force --advertise-addr {address} --key-file {dir}/store.key {dir}/cluster.backup"
    ));
    assert_eq!(third.gantry().ok("secret ls --format {{.Name}}"), "token");
    wait::until("the restored state is backed up under another name", WAIT_TIMEOUT, || {
        let listed = destination.restic("cluster", "snapshots");
        wait::that(listed.contains(&format!("{id}-20")), listed)
    });
}

fn interrupted(fixture: &Fixture) {
    let gantry = fixture.gantry();
    Destination::new(fixture);
    fixture.up(FILE);
    let created = gantry.ok("backup create app_db");
    assert!(created.ends_with(&format!("Created backup {}", ids(fixture)[0])), "{created}");
    for from in ["typo", "services/typo"] {
        let failure = gantry.fails(&format!("backup ls --from {from} app_db")).err;
        assert!(failure.contains(&format!("repositories are {REPOSITORY}")), "{failure}");
    }
    let db = Members::new(&fixture.nodes, "app_db");
    db.sh(1, "echo new > /data/row");
    gantry.ok("run -d --name reader -v app_data-1:/data:ro sample:1");
    let (before, restore) =
        (started_at(fixture, "app_db"), || gantry.fails("backup restore --force app_db").err);
    let failure = restore();
    assert!(
        failure.contains("First stop container reader") && started_at(fixture, "app_db") == before,
        "{failure}"
    );
    gantry.ok("rm -f reader");
    let volume = gantry.ok("volume inspect --format {{.Mountpoint}}/.. app_data-1");
    let failure = while_immutable(fixture, &volume, restore);
    assert!(failure.contains("not permitted") && failure.contains("has its previous data"), "{failure}");
    db.await_ready(1, WAIT_TIMEOUT);
    assert_eq!(db.sh(1, "cat /data/row"), "new");

    gantry.ok("backup restore --force --detach app_db");
    gantry.ok("plan pause app_db restore");
    let down = fixture.compose(&["down"]);
    assert!(down.code != 0 && down.err.contains("while it is being restored"), "{down:?}");
    let orphaned = fixture.try_up("services: {web: {image: 'sample:1'}}", &["--remove-orphans"]);
    assert!(orphaned.code != 0 && orphaned.err.contains("while it is being restored"), "{orphaned:?}");
    gantry.ok("plan resume app_db restore");
    assert_eq!(await_restore(fixture), "complete");
    assert_eq!(db.sh(1, "echo $GANTRY_START_REASON"), "restore");
}

/// Waits until the restore has ended, and returns its state.
fn await_restore(fixture: &Fixture) -> String {
    wait::until("the restore has ended", 2 * WAIT_TIMEOUT, || {
        let plans = fixture.nodes.docker(1).get("gantry/services/app_db/plans")?;
        let plan = plans.as_array().into_iter().flatten().find(|it| it["Plan"]["Name"] == "restore");
        let state = plan.and_then(|it| it["Plan"]["State"].as_str()).unwrap_or("idle").to_owned();
        wait::that(state != "running", plans.to_string()).map(|()| state)
    })
}

fn status(fixture: &Fixture) -> String {
    fixture.gantry().ok("backup ls --format {{.Service}}:{{.Status}}")
}

fn undone(fixture: &Fixture) {
    let (db, gantry) = (Members::new(&fixture.nodes, "app_db"), fixture.gantry());
    let _destination = Destination::new(fixture);
    // The database refuses data that is older than a file outside its volume.
    let command = "    command: [sh, -c, 'test -e /data/old -a -e /host/strict && exit 7; exec sleep 999']";
    let host = fixture.write("host/file", "").with_file_name("");
    let volumes = format!(
        "[data:/data, {{type: bind, source: '{}', target: /host, read_only: true, \
         bind: {{create_host_path: false}}}}]\n    stop_signal: SIGKILL\n{command}",
        host.display()
    );
    fixture.up(&FILE.replace("[data:/data]", &volumes));
    db.sh(1, "touch /data/old");
    gantry.ok("backup create app_db");
    db.sh(1, "mv /data/old /data/new");
    fixture.write("host/strict", "");
    let failure = gantry.fails("backup restore --force app_db").err;
    assert!(failure.contains("non-zero exit (7)") && failure.contains("has its previous data"), "{failure}");
    db.await_ready(1, WAIT_TIMEOUT);
    assert_eq!(db.sh(1, "ls /data"), "new");
}

fn verify(fixture: &Fixture) {
    let (_destination, gantry) = (Destination::new(fixture), fixture.gantry());
    fixture.write("token", "geheim");
    let isolated = "grep -q geheim /run/secrets/token && test ! -e /host/token -a ! -e /dev/fuse -a ! -e /sys/class/net/eth0";
    let file = format!(
        "
services:
  db:
    image: sample:1
    volumes: [data:/data, '.:/host:ro']
    devices: [/dev/fuse]
    secrets: [token]
    healthcheck: {{test: test -d /data, interval: 200ms}}
    x-gantry:
      backup: {{verify-command: '{isolated} && grep -x good /data/row && echo copy > /data/row'}}
volumes: {{data: {{}}}}
secrets: {{token: {{file: token}}}}
"
    );
    fixture.up(&file);
    let sh = |script: &str| fixture.exec("db", &["sh", "-c", script]);
    sh("echo good > /data/row");
    gantry.ok("backup create app_db");
    sh("echo live > /data/row");
    let objects = || [gantry.ok("ps -aq"), gantry.ok("volume ls -q")];
    let before = objects();
    gantry.ok("backup verify app_db");
    assert_eq!((sh("cat /data/row"), objects()), ("live".to_owned(), before));
    assert_ne!(gantry.ok("backup ls --format {{.LastVerified}}"), "none");

    gantry.ok("backup create app_db");
    assert!(gantry.fails("backup verify app_db").err.contains("exited with code 1"));
    assert_eq!(
        (status(fixture), gantry.ok("volume ls -q")),
        ("app_db:verify-failed".into(), "app_data".into())
    );
}

fn application(fixture: &Fixture) {
    let (destination, gantry) = (Destination::new(fixture), fixture.gantry());
    let (outside, row) = (fixture.write("../outside/row", "saved"), fixture.write("data/row", "saved"));
    fixture.write("sqlite", "saved");
    fixture.write("media/film", "");
    fixture.write("proxy.conf", "");
    fixture.up(&format!(
        "
x-gantry: {{backup: {{keep-last: 2}}}}
services:
  cache: {{image: 'sample:1'}}
  proxy: {{image: 'sample:1', volumes: ['./proxy.conf:/conf:ro']}}
  web:
    image: sample:1
    volumes: [uploads:/uploads, ./data:/data, ./sqlite:/sqlite, ./media:/media, '{}:/outside']
    x-gantry: {{backup: {{include-binds: [/outside], exclude-binds: [/media], verify-command: grep saved /data/row}}}}
  worker:
    image: sample:1
    command: [sh, -c, 'while true; do echo $$((++n)) > /uploads/a; echo $$n > /uploads/b; sleep 0.01; done']
    volumes: [uploads:/uploads]
volumes: {{uploads: {{}}}}
",
        outside.with_file_name("").display()
    ));
    let proxy = fixture.nodes.container_of("app_proxy");
    ["web", "proxy"].iter().for_each(|key| drop(gantry.ok(&format!("backup create app_{key}"))));
    assert_eq!(status(fixture), "app_proxy:ok\napp_web:ok\napp_worker:shared");
    assert!(gantry.ok("backup ls --format {{.Omitted}}").ends_with("/app/media"));
    assert_eq!(fixture.nodes.container_of("app_proxy"), proxy);
    // The worker was paused for the upload, and runs again.
    let number = |name: &str| {
        let file = format!("dump --host replica-1 latest /app_uploads/_data/{name}");
        destination.restic("applications/app/app_web", &file).parse::<i64>().ok()
    };
    assert!(number("a").zip(number("b")).is_none_or(|(a, b)| (0..=1).contains(&(a - b))));
    assert_eq!(fixture.exec("worker", &["echo", "runs"]), "runs");
    gantry.ok("backup verify app_web");

    let sh = |script: &str| fixture.exec("web", &["sh", "-c", script]);
    sh("echo later | tee /data/row /sqlite /outside/row");
    let failure = gantry.fails("backup restore --force app_web").err;
    assert!(failure.contains("it is mounted") && failure.contains("has its previous data"), "{failure}");
    fixture.done(&["stop", "worker"]);
    gantry.ok("backup restore --force app_web");
    assert_eq!(sh("cat /data/row /sqlite /outside/row"), "savedsavedsaved");
    let aside = format!("cat {}.replaced-*/row", row.parent().expect("the directory").display());
    assert_eq!(fixture.nodes.sh(1, &aside).trim(), "later");

    std::fs::remove_dir_all(destination.0.join("backups/applications/app/app_proxy")).expect("delete it");
    assert!(gantry.fails("backup check app_proxy").err.contains("unable to open config file"));
}

fn origins(fixture: &Fixture) {
    let (db, gantry) = (Members::new(&fixture.nodes, "app_db"), fixture.gantry());
    let (destination, file) =
        (Destination::new(fixture), FILE.replace("backup: true", "backup: {keep-last: 1}"));
    fixture.up(&file);
    db.sh(1, "echo production > /data/row");
    gantry.ok("backup create app_db");
    let saved = ids(fixture);

    let drill = with_image(1);
    destination.init(&drill);
    drill.up(&file);
    assert!(drill.gantry().fails("backup create app_db").err.contains("gantry backup confirm app_db"));
    await_alert(&drill.nodes, "BackupPaused", true);
    drill.gantry().ok("backup confirm app_db");
    (0..3).for_each(|_| drop(drill.gantry().ok("backup create app_db")));
    assert_eq!((ids(fixture).len(), &ids(fixture)[0]), (2, &saved[0]));

    assert_eq!(fixture.compose(&["down", "--volumes"]).code, 0);
    fixture.up(&file);
    await_alert(&fixture.nodes, "BackupPaused", true);
    assert!(gantry.fails("backup create app_db").err.contains("backups are paused"));
    gantry.ok("backup restore --force app_db");
    assert_eq!([db.sh(1, "cat /data/row"), status(fixture)], ["production", "app_db:ok"]);

    // Staging has a destination of its own, and another name.
    let (staging, dir) = (with_image(1), destination.0.display());
    Destination::new(&staging);
    let attach =
        format!("backup init --read-only --name production --password-file {dir}/password {dir}/backups");
    staging.nodes.sh(1, &format!("mount --bind -o ro {dir}/backups {dir}/backups"));
    staging.gantry().ok(&attach);
    staging.up(&file.replace("db:", "copy:"));
    let restore = format!("backup restore --force --destination production --from {REPOSITORY} app_copy");
    assert!(staging.gantry().fails(&restore).err.contains("several origins"));
    staging.gantry().ok(&format!("{restore} {}", saved[0]));
    assert_eq!(Members::new(&staging.nodes, "app_copy").sh(1, "cat /data/row"), "production");
}

fn moved(fixture: &Fixture) {
    let (nodes, db, gantry) = (&fixture.nodes, Members::new(&fixture.nodes, "app_db"), fixture.gantry());
    let _destination = Destination::new(fixture);
    fixture.up(FILE);
    let elsewhere = || nodes.hostname(db.container(1).0 % 3 + 1);
    db.sh(1, "echo saved > /data/row");
    gantry.ok("backup create app_db");
    gantry.ok(&format!("volume move app_data-1 {}", elsewhere()));
    assert_eq!(status(fixture), "app_db:ok");

    db.sh(1, "echo current > /data/row");
    let (home, target) = (db.container(1).0, elsewhere());
    gantry.ok("backup restore --force --detach app_db");
    wait::until("the data is swapped", WAIT_TIMEOUT, || {
        wait::that(nodes.docker(home).ok("volume ls -q").contains(".replaced-"), "it is not")
    });
    gantry.ok("plan pause app_db restore");
    assert!(gantry.fails(&format!("volume move app_data-1 {target}")).err.contains("is being restored"));
    gantry.ok("plan cancel app_db restore");
    assert_eq!(await_restore(fixture), "canceled");
    db.await_ready(1, WAIT_TIMEOUT);
    assert_eq!([db.sh(1, "cat /data/row"), status(fixture)], ["current", "app_db:ok"]);
}

fn checks(fixture: &Fixture) {
    let (db, gantry) = (Members::new(&fixture.nodes, "app_db"), fixture.gantry());
    let destination = Destination::new(fixture);
    fixture.up(&FILE.replace(", backup: true", ""));
    assert_eq!(status(fixture), "app_db:none");
    fixture.up(&FILE.replace("backup: true", "backup: {keep-last: 1}"));
    db.sh(1, "head -c 300000 /dev/urandom > /data/row");
    gantry.ok("backup create app_db");
    gantry.ok("backup check app_db");
    let good = ids(fixture).remove(0);

    db.sh(1, "echo > /data/row");
    (0..2).for_each(|_| drop(gantry.ok("backup create app_db")));
    await_alert(&fixture.nodes, "BackupShrunk", true);
    assert_eq!((ids(fixture).len(), &ids(fixture)[0]), (2, &good));
    assert!(gantry.fails("backup restore --force app_db").err.contains("much smaller"));

    let data = destination.0.join("backups").join(REPOSITORY).join("data");
    let pack = format!("$(ls -S {}/*/* | head -1)", data.display());
    fixture.nodes.sh(1, &format!("printf XXXX | dd of={pack} bs=1 seek=150000 conv=notrunc"));
    assert!(gantry.fails("backup check app_db").err.contains("repository contains errors"));
    await_alert(&fixture.nodes, "BackupCheckFailed", true);
    let container = db.container(1);
    gantry.fails(&format!("backup restore --force app_db {good}"));
    assert_eq!((db.container(1), db.sh(1, "wc -c < /data/row")), (container, "1".to_owned()));
}

fn bad_input(fixture: &Fixture) {
    fixture.nodes.move_to_disks("600M");
    fixture.nodes.import_quick_to_stop(1);
    let (db, gantry) = (Members::new(&fixture.nodes, "app_db"), fixture.gantry());
    let destination = Destination::new(fixture);
    fixture.up(FILE);
    db.sh(1, "yes | head -c 330000000 > /data/row");
    gantry.ok("backup create app_db");
    let (container, dir) = (db.container(1), destination.0.display());
    let failure = gantry.fails("backup restore --force app_db").err;
    assert!(failure.contains("does not fit") || failure.contains("no space left"), "{failure}");

    fixture.write("../wrong", &"x".repeat(20));
    assert!(
        gantry
            .fails(&format!("backup init --password-file {dir}/wrong {dir}/backups"))
            .err
            .contains("wrong password")
    );
    let locks = format!("{dir}/backups/{REPOSITORY}/locks");
    fixture
        .nodes
        .sh(1, &format!("mount -t tmpfs -o size=4k full {locks}; head -c 4096 /dev/zero > {locks}/filler"));
    let failure = gantry.fails("backup create app_db").err;
    assert!(failure.contains("no space left on device") && !failure.contains(".go:"), "{failure}");
    assert_eq!(db.container(1), container);

    // A restore needs no lock.
    db.sh(1, "rm /data/row");
    gantry.ok("backup restore --force app_db");
    assert_eq!(db.sh(1, "wc -c < /data/row"), "330000000");
}

fn power_cuts(fixture: &Fixture) {
    let (nodes, gantry) = (&fixture.nodes, fixture.gantry());
    nodes.move_to_disks("2G");
    nodes.import_quick_to_stop(1);
    let (db, _destination) = (Members::new(nodes, "app_db"), Destination::new(fixture));
    fixture.up(&FILE
        .replace("[data:/data]", "[data:/data, log:/log]")
        .replace("{data: {}}", "{data: {}, log: {}}"));
    let write = |text: &str| db.sh(1, &format!("echo {text} | tee /data/row > /log/row; sync"));
    write("saved");
    gantry.ok("backup create app_db");
    let mut random = Random::new(acceptance::random::seed(1));
    for step in ["download", "stop", "swap", "start", "wait"] {
        write("current");
        gantry.ok("backup restore --force --detach app_db");
        wait::until("the step has begun", WAIT_TIMEOUT, || {
            let plans = nodes.docker(1).get("gantry/services/app_db/plans")?;
            let plan = plans.as_array().into_iter().flatten().find(|it| it["Plan"]["Name"] == "restore");
            let steps = plan.and_then(|it| it["Plan"]["Steps"].as_array()).into_iter().flatten();
            let mut earlier = steps.take_while(|it| it["Phase"] != step);
            wait::that(earlier.all(|it| it["State"] != "pending"), "it has not")
        });
        // This delay randomizes the point of the cut; it is not synchronization.
        std::thread::sleep(std::time::Duration::from_millis(random.below(100)));
        nodes.cut_power(&[1]);
        nodes.boot(1);
        let state = await_restore(fixture);
        println!("  cut at {step}: the restore is {state}");
        let expected = if state == "complete" { "saved\nsaved" } else { "current\ncurrent" };
        let found = wait::until("the member runs", WAIT_TIMEOUT, || {
            let id = nodes.try_container_of("app_db")?.1;
            let read = nodes.docker(1).try_run(["exec", &id, "cat", "/data/row", "/log/row"]);
            wait::that(read.code == 0, read.err).map(|()| read.out)
        });
        assert_eq!(found.trim(), expected, "cut at {step}");
        db.await_ready(1, WAIT_TIMEOUT);
    }
}

fn s3(fixture: &Fixture) {
    let (db, gantry) = (Members::new(&fixture.nodes, "app_db"), fixture.gantry());
    let store = ObjectStore::start(&fixture.nodes, Transport::Plain);
    let (password, url) = (fixture.nodes.path("password"), format!("s3:{}/tests/gantry", store.endpoint));
    let mut init = gantry.command(["backup", "init", "--password-file", &password.to_string_lossy(), &url]);
    store.set_env(&mut init);
    wait::stdout(&mut init);
    fixture.up(FILE);
    db.sh(1, "echo one > /data/row");
    gantry.ok("backup create app_db");
    db.sh(1, "rm /data/row");
    gantry.ok(&format!("backup restore --force app_db {}", ids(fixture)[0]));
    assert_eq!(db.sh(1, "cat /data/row"), "one");

    // Wrong credentials for pruning do not replace working ones.
    init.envs([("PRUNE_AWS_ACCESS_KEY_ID", "nobody"), ("PRUNE_AWS_SECRET_ACCESS_KEY", "nothing-at-all")]);
    let refused = init.output().expect("run gantry");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("refuses the access key ID"), "{refused:?}");

    let container = db.container(1);
    drop(store);
    assert!(gantry.fails("backup create app_db").err.contains("connection refused"));
    assert_eq!(db.container(1), container, "nothing is stopped for a backup that cannot succeed");
}

//! Backups, checked with the real restic.

use super::{Members, await_alert, with_image};
use crate::applications::Fixture;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::object_store::{ObjectStore, Transport};
use acceptance::suite::{Case, case, full};
use acceptance::{fixtures, wait};
use std::path::PathBuf;
use std::process::Command;

pub const CASES: &[Case<Fixture>] = &[
    case("volumes are backed up, and restored by Gantry and by restic", volumes),
    case("a service that is not stateful keeps its container through a backup and a restore", plain),
    full("a failed dump raises an alert and leaves no backup", dumps),
    full("backups follow their schedule and retention", schedule),
    full("an application and the cluster state are restored on an empty cluster", empty_cluster),
    full("down and up refuse to interrupt a restore", interrupted),
    full("backups go to S3", s3).requires(fixtures::micromamba),
];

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
        fixture
            .gantry()
            .ok(&format!("backup init --password-file {0}/password {0}/backups", self.0.display()));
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
    assert!(gantry.fails("backup restore --force app_db typo").err.contains("no backup typo of replica-1"));
    assert_eq!(db.container(1), container);
    gantry.ok("backup restore --force app_db");
    let found = db.sh(1, "ls /data; cat /data/row; stat -c %u:%g /data; echo $GANTRY_START_REASON");
    assert_eq!(found, "row\none\n999:998\nrestore");

    let password = std::fs::read_to_string(fixture.nodes.path("password")).expect("the password");
    let shown = gantry.ok("resource inspect backup-config default") + &fixture.nodes.daemon_log(1);
    assert!(!shown.contains(password.trim()));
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
    let commands =
        "{command: 'cat /data/row; test ! -e /data/broken', restore-command: 'cat > /data/restored'}";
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
}

fn interrupted(fixture: &Fixture) {
    let gantry = fixture.gantry();
    Destination::new(fixture);
    fixture.up(FILE);
    gantry.ok("backup create app_db");
    gantry.ok("run -d --name reader -v app_data-1:/data:ro sample:1");
    assert!(gantry.fails("backup restore --force app_db").err.contains("it is mounted"));
    let down = fixture.compose(&["down"]);
    assert!(down.code != 0 && down.err.contains("while it is being restored"), "{down:?}");
    let orphaned = fixture.try_up("services: {web: {image: 'sample:1'}}", &["--remove-orphans"]);
    assert!(orphaned.code != 0 && orphaned.err.contains("while it is being restored"), "{orphaned:?}");
    assert_eq!(gantry.ok("backup ls --format {{.Status}} app_db"), "complete");
    gantry.ok("rm -f reader");
    gantry.ok("plan retry app_db restore");
    assert_eq!(Members::new(&fixture.nodes, "app_db").sh(1, "echo $GANTRY_START_REASON"), "restore");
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

    let container = db.container(1);
    drop(store);
    assert!(gantry.fails("backup create app_db").err.contains("connection refused"));
    assert_eq!(db.container(1), container, "nothing is stopped for a backup that cannot succeed");
}

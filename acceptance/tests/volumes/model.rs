//! A short version of the planner's model-based test on three real nodes. It runs seeded sequences of
//! commands and faults, and checks after each step that PostgreSQL has every committed row.
//!
//! Extend [`OPERATIONS`] for any feature that can affect data. `GANTRY_SEED` selects different sequences.

use crate::applications::Fixture;
use acceptance::suite::{Case, full};
use acceptance::wait;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

pub const CASES: &[Case<Fixture>] = &[
    full("PostgreSQL keeps its rows through a first random sequence", |fixture| run(fixture, 0)),
    full("PostgreSQL keeps its rows through a second random sequence", |fixture| run(fixture, 1)),
];

const BIN: &str = "/usr/lib/postgresql/15/bin";
const TIMEOUT: Duration = Duration::from_secs(120);

type Operation = fn(&mut Database<'_>);

/// Operations that each leave the database running or starting. A sequence runs all of them in random order.
const OPERATIONS: &[(&str, Operation)] = &[
    ("change", |db| db.up(&db.key.clone())),
    ("rename", |db| db.up(&format!("db{}", db.version))),
    ("change and roll back", |db| {
        db.up(&db.key.clone());
        db.fixture.done(&["rollback"]);
    }),
    ("stop, prune and start", |db| {
        db.fixture.done(&["stop"]);
        for docker in db.fixture.nodes.all() {
            docker.ok("system prune -af --volumes");
            docker.ok("volume prune -af");
        }
        db.fixture.done(&["start"]);
    }),
    ("down and up", |db| {
        db.fixture.done(&["down"]);
        db.up(&db.key.clone());
    }),
    ("docker stop and start", |db| {
        let (node, id) = db.container();
        db.fixture.nodes.docker(node).ok(&format!("stop {id}"));
        db.await_status("was stopped by a user");
        db.fixture.nodes.docker(node).ok(&format!("start {id}"));
    }),
    ("a start-first update with Docker's client", |db| {
        db.fixture
            .nodes
            .docker(1)
            .ok(&format!("service update --force --update-order start-first {}", db.name()));
    }),
    ("drain", |db| {
        let host = db.fixture.nodes.hostname(db.container().0);
        db.fixture.gantry().ok(&format!("node update --availability drain {host}"));
        db.await_status("which is drained");
        db.fixture.gantry().ok(&format!("node update --availability active {host}"));
    }),
    ("backup, move and restore", |db| {
        let (gantry, backup) = (db.fixture.gantry(), db.fixture.nodes.path("store").display().to_string());
        gantry.ok(&format!("swarm backup {backup}"));
        gantry.ok("volume move app_data");
        gantry.ok(&format!("swarm restore --force {backup}"));
        // The others rejoin one by one. While only two vote, the loss of one is the loss of the quorum.
        crate::stores::await_three_managers(&db.fixture.nodes, 1);
    }),
    ("a crash of the server", |db| {
        let (node, id) = db.container();
        let pid = db.fixture.nodes.docker(node).ok(&format!("inspect --format {{{{.State.Pid}}}} {id}"));
        wait::stdout(std::process::Command::new("kill").args(["-KILL", &pid]));
    }),
    ("a daemon that returns late", |db| {
        let node = db.container().0;
        db.fixture.nodes.kill_daemon(node);
        db.await_status("which is down");
        db.fixture.nodes.start_daemon(node);
    }),
];

struct Database<'f> {
    fixture: &'f Fixture,
    /// The service's key in the Compose file.
    key: String,
    version: u32,
}

impl Database<'_> {
    fn name(&self) -> String {
        format!("app_{}", self.key)
    }

    /// Deploys a new version of the host's PostgreSQL.
    fn up(&mut self, key: &str) {
        (self.key, self.version) = (key.to_owned(), self.version + 1);
        let file = format!(
            "services:
  {key}:
    image: sample:1
    command: [/bin/sh, -c, 'test -e /tmp/pg || {BIN}/initdb -N --no-locale -D /tmp/pg; exec {BIN}/postgres -D /tmp/pg -k /tmp -c jit=off']
    user: postgres
    stop_signal: SIGINT
    restart: unless-stopped
    environment: [VERSION={}]
    healthcheck: {{test: '{BIN}/pg_isready -h /tmp', interval: 500ms, retries: 1}}
    volumes: ['/usr:/usr:ro', '/usr/lib:/lib:ro', '/usr/lib64:/lib64:ro', 'data:/tmp']
volumes: {{data: {{}}}}",
            self.version
        );
        let answer = self.fixture.try_up(&file, &["--remove-orphans"]);
        assert_eq!(answer.code, 0, "{}", answer.err);
    }

    fn container(&self) -> (usize, String) {
        wait::until("a container runs", TIMEOUT, || self.fixture.nodes.try_container_of(&self.name()))
    }

    /// Waits until `gantry status` names the service and this reason.
    fn await_status(&self, reason: &str) {
        wait::until(&format!("the status says: {reason}"), TIMEOUT, || {
            let said: String =
                [1, 2].map(|node| self.fixture.nodes.cli(node).try_run(["status"]).out).concat();
            wait::that(said.contains(&self.name()) && said.contains(reason), said)
        });
    }

    /// Checks the number of rows, and commits one more, in one transaction.
    fn append(&self, rows: usize) -> Result<(), String> {
        let (node, id) = self.fixture.nodes.try_container_of(&self.name())?;
        let create = if rows == 0 { "create table if not exists t (n int primary key);" } else { "" };
        // A client that loses its connection does not know whether its transaction was committed.
        let sql =
            format!("{create} insert into t values ({rows}) on conflict do nothing; select count(*) from t");
        let done = self.fixture.nodes.docker(node).try_run([
            "exec",
            &id,
            &format!("{BIN}/psql"),
            "-h",
            "/tmp",
            "-qAtc",
            &sql,
        ]);
        assert!(!done.err.contains("relation \"t\" does not exist"), "the database is empty");
        wait::that(done.code == 0, done.err)?;
        assert_eq!(done.out.trim(), (rows + 1).to_string(), "rows were lost");
        Ok(())
    }
}

fn run(fixture: &Fixture, sequence: u64) {
    let seed = std::env::var("GANTRY_SEED").unwrap_or_default();
    let mut operations = OPERATIONS.to_vec();
    operations.sort_by_cached_key(|(name, _)| {
        let mut hasher = DefaultHasher::new();
        (&seed, sequence, name).hash(&mut hasher);
        hasher.finish()
    });
    let mut db = Database { fixture, key: String::new(), version: 0 };
    db.up("db");
    wait::until("PostgreSQL answers", TIMEOUT, || db.append(0));
    for (done, (name, operate)) in operations.into_iter().enumerate() {
        eprintln!("operation: {name}");
        operate(&mut db);
        wait::until(&format!("PostgreSQL answers after {name}"), TIMEOUT, || db.append(done + 1));
    }
}

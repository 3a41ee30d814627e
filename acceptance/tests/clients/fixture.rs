//! The environment for a client's test suite: a node, the required images, a home directory and a timeout.

use super::expected_failures::{self, Outcome};
use super::images::{self, Kind, Mirror};
use super::relay::Relay;
use acceptance::nodes::{Nodes, Setup};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// The address of the node's API for clients that support only TCP.
pub const TCP: &str = "127.0.0.1:2375";

/// A node and its helpers.
pub struct Fixture {
    // Both run in the node's network namespace, so they must be dropped before the node.
    _mirror: Mirror,
    _relay: Relay,
    /// The node.
    pub nodes: Nodes,
}

impl Fixture {
    /// Starts a node with the given images.
    pub fn new(images: &[(&str, Kind)]) -> Self {
        let nodes = Setup::new(1).flags(&[images::FLAG]).up();
        let mirror = Mirror::start(&nodes, images);
        // Without a configuration, docker-py writes its contexts to the working directory, where the next run
        // would find them.
        let settings = nodes.path("home/.docker");
        std::fs::create_dir_all(&settings)
            .and_then(|()| std::fs::write(settings.join("config.json"), "{}"))
            .unwrap_or_else(|e| panic!("make a home: {e}"));
        let relay = Relay::start(&nodes, TCP);
        Self { _mirror: mirror, _relay: relay, nodes }
    }

    /// Runs a client's tests and returns the results. They run in the node's network namespace, where
    /// published ports are reachable on loopback, with a private home directory and the result file's path in
    /// `GANTRY_RECORD`.
    pub fn run(&self, dir: &Path, tests: &Command, limit: Duration) -> Vec<Outcome> {
        let outcomes = expected_failures::read(&self.record_of(dir, tests, limit));
        assert!(!outcomes.is_empty(), "{tests:?} recorded nothing, see {}", self.log().display());
        outcomes
    }

    /// Like [`Fixture::run`], but returns the path of the result file.
    pub fn record_of(&self, dir: &Path, tests: &Command, limit: Duration) -> PathBuf {
        let record = self.nodes.path("record");
        let _none_yet = std::fs::remove_file(&record);
        let log = self.log();
        let output = std::fs::File::options().append(true).create(true).open(&log);
        let output = output.unwrap_or_else(|e| panic!("open {}: {e}", log.display()));
        let copy = output.try_clone().unwrap_or_else(|e| panic!("copy a descriptor: {e}"));
        let mut command = Command::new("timeout");
        command
            .args(["--kill-after=10", &limit.as_secs().to_string()])
            .arg(tests.get_program())
            .args(tests.get_args());
        let set = tests.get_envs().filter_map(|(name, value)| Some((name, value?)));
        command
            .envs(set)
            .env("GANTRY_RECORD", &record)
            .env("HOME", self.nodes.path("home"))
            .env("TMPDIR", self.nodes.path("home"))
            .env("DOCKER_HOST", format!("unix://{}", self.nodes.docker(1).socket().display()))
            .env_remove("DOCKER_CONFIG")
            .current_dir(dir)
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(copy);
        let mut child = self.nodes.spawn_on(1, command);
        let status = child.wait().unwrap_or_else(|e| panic!("wait for {tests:?}: {e}"));
        // 124 is timeout's own exit code. Test runners exit with 1 or the number of failures.
        assert_ne!(
            status.code(),
            Some(124),
            "cut off after {limit:?}, see {} and {}",
            record.display(),
            log.display()
        );
        record
    }

    /// Installs a script in the fixture's `bin` directory and returns that directory.
    pub fn put_program(&self, name: &str, script: &str) -> PathBuf {
        use std::os::unix::fs::PermissionsExt;
        let dir = self.nodes.path("bin");
        let path = dir.join(name);
        std::fs::create_dir_all(&dir)
            .and_then(|()| std::fs::write(&path, script))
            .and_then(|()| std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)))
            .unwrap_or_else(|e| panic!("write {}: {e}", path.display()));
        dir
    }

    /// Returns the path of the test runner's log, which is kept for debugging.
    fn log(&self) -> PathBuf {
        let name = self.nodes.docker(1).socket().parent().and_then(Path::file_name).unwrap_or_default();
        let name = format!("{}-clients-{}.log", std::process::id(), name.to_string_lossy());
        acceptance::artifact(&name)
    }
}

//! Tests of every plugin type with the Docker CLI: the examples from docs/guides/plugins.md, with and without
//! injected faults, and third-party plugins.

mod authorization;
mod cni;
mod logs;
mod managed;
mod networks;
mod third_party;
mod volumes;

use acceptance::children::ChildGuard;
use acceptance::docker::Docker;
use acceptance::nodes::{Nodes, Setup};
use acceptance::suite::Suite;
use acceptance::wait;
use serde_json::Value;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add(
        "plugins",
        || (),
        &[
            volumes::CASES,
            networks::CASES,
            cni::CASES,
            logs::CASES,
            managed::CASES,
            authorization::CASES,
            third_party::CASES,
        ],
    );
}

/// Nodes with a private plugin directory and a four-second plugin timeout.
struct Fixture {
    nodes: Nodes,
    dir: tempfile::TempDir,
}

impl Fixture {
    fn new(flags: &[&str]) -> Self {
        Self::with_nodes(1, flags)
    }

    fn with_nodes(count: usize, flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let own = format!("--plugin-dir={}", dir.path().display());
        let nodes = Setup::new(count).flags(&[&own, "--plugin-timeout=4"]).flags(flags).up();
        Self { nodes, dir }
    }

    fn with_image(self) -> Self {
        (1..=self.nodes.all().len()).for_each(|number| self.nodes.import_quick_to_stop(number));
        self
    }

    fn docker(&self) -> &Docker {
        self.nodes.docker(1)
    }

    /// Starts an example plugin as `name` in the first node's network namespace.
    fn start(&self, script: &str, name: &str, arguments: &[&str]) -> PluginProcess {
        PluginProcess::start(script, self.dir.path(), name, arguments, |command| {
            self.nodes.spawn_on(1, command)
        })
    }

    /// Asserts that a command fails with an error containing all of `words`.
    fn refuses(&self, line: &str, words: &[&str]) {
        let said = self.docker().fails(line).err;
        assert!(words.iter().all(|word| said.contains(word)), "{line}: {said}");
    }

    fn restart(&self) {
        self.nodes.kill_daemon(1);
        self.nodes.start_daemon(1);
    }
}

/// A running example plugin. Dropping it kills the process but leaves the socket behind.
struct PluginProcess {
    socket: PathBuf,
    _process: ChildGuard,
}

impl PluginProcess {
    fn start(
        script: &str,
        dir: &Path,
        name: &str,
        arguments: &[&str],
        spawn: impl Fn(Command) -> Child,
    ) -> Self {
        let socket = dir.join(format!("{name}.sock"));
        let mut command = Command::new("/usr/bin/python3");
        command.arg("-B").arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/plugins/watched.py"));
        command.arg(acceptance::plugin::examples().join(format!("{script}.py"))).arg(&socket).args(arguments);
        // Suppress Python's errors about clients that timed out.
        command.stderr(Stdio::null());
        let process = ChildGuard(vec![spawn(command)]);
        wait::until("the plug-in listens", WAIT_TIMEOUT, || {
            UnixStream::connect(&socket).map_err(|e| e.to_string())
        });
        Self { socket, _process: process }
    }

    /// Returns the request bodies of all calls to `method`, including those to earlier instances of the
    /// plugin.
    fn calls(&self, method: &str) -> Vec<Value> {
        let text = std::fs::read_to_string(self.socket.with_added_extension("calls")).unwrap_or_default();
        let calls = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        calls.filter(|call| call["method"] == method).map(|call| call["request"].clone()).collect()
    }

    fn await_calls(&self, method: &str, count: usize) -> Vec<Value> {
        wait::until(&format!("{count} calls of {method}"), WAIT_TIMEOUT, || {
            let calls = self.calls(method);
            wait::that(calls.len() == count, format!("{calls:?}")).map(|()| calls)
        })
    }

    /// Injects a fault into `method` (see watched.py) until the guard is dropped.
    fn fault(&self, method: &str, fault: &str) -> Fault {
        let path = self.socket.with_added_extension(method);
        std::fs::write(&path, fault).expect("a fault");
        Fault(path)
    }
}

struct Fault(PathBuf);

impl Drop for Fault {
    fn drop(&mut self) {
        let _gone = std::fs::remove_file(&self.0);
    }
}

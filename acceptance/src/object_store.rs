//! Runs MinIO from conda-forge on the first node's loopback interface. Unlike moto, it verifies request
//! signatures.

use crate::children::ChildGuard;
use crate::nodes::{Nodes, gantry};
use crate::{fixtures, wait};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

const PACKAGE: &str = "minio-server=2025.01.20.14.49.07";
const USER: &str = "gantry";
/// The S3 secret access key.
pub const SECRET: &str = "streng-geheim";
const BUCKET: &str = "tests";
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// The protocol used to reach the object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// Plain HTTP.
    Plain,
    /// HTTPS with a certificate from a private CA.
    Tls,
}

/// The running store. It stops on drop.
pub struct ObjectStore {
    /// The endpoint URL, including the scheme.
    pub endpoint: String,
    _server: ChildGuard,
    dir: TempDir,
}

fn write(path: &Path, text: &str) {
    fs::write(path, text).unwrap_or_else(|e| panic!("write {}: {e}", path.display()));
}

/// Starts a process on the first node and waits until its log contains `ready`.
fn start(nodes: &Nodes, mut command: Command, log: &Path, ready: &str) -> ChildGuard {
    let output =
        || File::options().create(true).append(true).open(log).unwrap_or_else(|e| panic!("make a log: {e}"));
    write(log, "");
    command.stdin(Stdio::null()).stdout(output()).stderr(output());
    let program = ChildGuard(vec![nodes.spawn_on(1, command)]);
    wait::until(ready, START_TIMEOUT, || {
        let text = fs::read_to_string(log).unwrap_or_default();
        wait::that(text.contains(ready), text)
    });
    program
}

impl ObjectStore {
    /// Starts MinIO on port 9000. The test must require [`fixtures::micromamba`].
    pub fn start(nodes: &Nodes, way: Transport) -> Self {
        let program = fixtures::conda(&[PACKAGE]).join("bin/minio");
        let dir = tempfile::tempdir().unwrap_or_else(|e| panic!("make a folder: {e}"));
        let (objects, certificates) = (dir.path().join("objects"), dir.path().join("certificates"));
        for path in [&objects.join(BUCKET), &certificates] {
            fs::create_dir_all(path).unwrap_or_else(|e| panic!("make {}: {e}", path.display()));
        }
        let made = crate::private_registry::certificates("127.0.0.1");
        let made = made.unwrap_or_else(|e| panic!("make certificates: {e}"));
        write(&dir.path().join("ca.crt"), &made.authority);
        if way == Transport::Tls {
            write(&certificates.join("public.crt"), &made.certificate);
            write(&certificates.join("private.key"), &made.key);
        }
        let mut command = Command::new(program);
        command.args(["server", "--address", "127.0.0.1:9000", "--certs-dir"]).arg(certificates).arg(objects);
        command.envs([("MINIO_ROOT_USER", USER), ("MINIO_ROOT_PASSWORD", SECRET)]);
        command.envs([("MINIO_BROWSER", "off"), ("MINIO_UPDATE", "off")]).env("HOME", dir.path());
        let server = start(nodes, command, &dir.path().join("log"), "API: ");
        let endpoint = format!("{}://127.0.0.1:9000", if way == Transport::Tls { "https" } else { "http" });
        Self { endpoint, _server: server, dir }
    }

    /// Returns a path in the store's temporary directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Points a command's `AWS_*` environment variables at this store and removes any inherited ones.
    pub fn set_env(&self, command: &mut Command) {
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("AWS_")) {
            command.env_remove(name);
        }
        command.envs([("AWS_ACCESS_KEY_ID", USER), ("AWS_SECRET_ACCESS_KEY", SECRET)]);
        command.env("AWS_ENDPOINT_URL", &self.endpoint).env("AWS_CA_BUNDLE", self.path("ca.crt"));
        command.env("HOME", self.dir.path());
    }

    /// Builds a `gantry registry` command that listens on a loopback port and uses a per-port data directory.
    pub fn registry_command(&self, port: u16, flags: &[&str]) -> Command {
        let mut command = Command::new(gantry());
        command.args(["registry", "--listen", &format!("127.0.0.1:{port}")]).args(flags);
        self.set_env(command.arg("--data").arg(self.path(&format!("registry-{port}"))));
        command
    }

    /// Runs [`Self::registry_command`] on the first node. The registry is killed on drop.
    pub fn registry(&self, nodes: &Nodes, port: u16, flags: &[&str]) -> ChildGuard {
        let log = self.path(&format!("registry-{port}.log"));
        start(nodes, self.registry_command(port, flags), &log, "registry is ready")
    }
}

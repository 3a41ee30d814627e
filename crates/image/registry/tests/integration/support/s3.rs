//! A bucket for one test, at a real S3 server behind a proxy with faults.
//!
//! The server is moto. `GANTRY_TEST_S3=ADDRESS:PORT` names another one, which has the bucket `tests` and the credentials below.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

use gantry_model::digest::Digest;
use gantry_s3::{Address, Bucket};
use tempfile::TempDir;

use super::proxy::Proxy;

const CREDENTIALS: &str = "[default]\naws_access_key_id = gantry\naws_secret_access_key = streng-geheim\n";
const SUPPORT_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/support");

/// The folder with moto, which is downloaded once.
fn packages() -> PathBuf {
    let name = format!("moto-{}", Digest::from_content(include_bytes!("moto.txt")).short());
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    // Each test has its own process, and one download is enough.
    let lock = std::fs::File::create(dir.with_extension("lock")).expect("create the lock file");
    lock.lock().expect("lock the download");
    if !dir.exists() {
        let half = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder");
        let mut pip = Command::new("python3");
        pip.args([
            "-m",
            "pip",
            "install",
            "--quiet",
            "--disable-pip-version-check",
            "--no-deps",
            "--no-compile",
        ]);
        pip.args(["--root-user-action=ignore", "--only-binary=:all:", "--requirement"]);
        let done = pip.arg(Path::new(SUPPORT_DIR).join("moto.txt")).arg("--target").arg(half.path()).output();
        let done = done.expect("start pip");
        assert!(done.status.success(), "install moto: {}", String::from_utf8_lossy(&done.stderr));
        std::fs::rename(half.path(), &dir).expect("rename the download");
    }
    dir
}

/// The server of this process. It ends when the process does, which closes its input.
fn server() -> SocketAddr {
    static SERVER: OnceLock<(SocketAddr, Child)> = OnceLock::new();
    if let Ok(other) = std::env::var("GANTRY_TEST_S3") {
        return other.parse().expect("GANTRY_TEST_S3 is ADDRESS:PORT");
    }
    let start = || {
        let mut python = Command::new("python3");
        python.arg("-S").arg(Path::new(SUPPORT_DIR).join("moto_server.py")).env("PYTHONPATH", packages());
        let mut child = python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("start moto");
        let mut port = String::new();
        BufReader::new(child.stdout.take().expect("a pipe")).read_line(&mut port).expect("read");
        (SocketAddr::from(([127, 0, 0, 1], port.trim().parse().expect("moto's port"))), child)
    };
    SERVER.get_or_init(start).0
}

/// A prefix of its own in the bucket `tests`.
pub struct TestBucket {
    /// What registries reach the bucket through.
    pub proxy: Proxy,
    /// With a slash at its end.
    pub prefix: String,
    /// The bucket without faults.
    pub direct: Bucket,
    _straight: Proxy,
    dir: TempDir,
}

impl TestBucket {
    pub async fn new() -> TestBucket {
        let (server, dir) = (server(), super::scratch());
        if std::env::var_os("GANTRY_TEST_S3").is_none() {
            assert_eq!(super::send(server, "PUT", "/tests", &[], b"").await.status, 200);
        }
        std::fs::write(dir.path().join("credentials"), CREDENTIALS).expect("write");
        // A signature must cover such a name, too.
        let prefix = format!("a b+ü/{}/", dir.path().file_name().expect("a name").display());
        let (proxy, straight) = (Proxy::before(server).await, Proxy::before(server).await);
        let direct = Bucket::open(&address(&straight, "", dir.path(), "")).expect("a bucket");
        TestBucket { proxy, prefix, direct, _straight: straight, dir }
    }

    /// The address through the proxy, with the smallest parts and these parameters.
    pub fn address(&self, parameters: &str) -> Address {
        address(&self.proxy, &self.prefix, self.dir.path(), parameters)
    }

    /// The names of the objects in a folder.
    pub async fn names(&self, dir: &str) -> Vec<String> {
        let prefix = format!("{}{dir}/", self.prefix);
        let objects = self.direct.list(&prefix).await.expect("list").objects;
        objects.into_iter().map(|object| object.key[prefix.len()..].to_owned()).collect()
    }

    /// How many multipart uploads are open.
    pub async fn unfinished(&self) -> usize {
        self.direct.unfinished(&self.prefix).await.expect("list uploads").len()
    }
}

fn address(proxy: &Proxy, prefix: &str, dir: &Path, parameters: &str) -> Address {
    let (server, file) = (proxy.address, dir.join("credentials"));
    let way = format!("endpoint=http://{server}&region=us-east-1&credentials-file={}", file.display());
    Address::parse(&format!("s3://tests/{prefix}?{way}&part-size=5m&timeout=2m&{parameters}"))
        .expect("an address")
}

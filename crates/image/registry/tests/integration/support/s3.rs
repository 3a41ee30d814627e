//! Per-test S3 storage behind a fault-injecting proxy.
//!
//! The server is moto by default. Set `GANTRY_TEST_S3=ADDRESS:PORT` to use another server that has the bucket
//! `tests` and accepts the credentials below.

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

/// Returns moto's installation directory, downloading it on first use.
fn packages() -> PathBuf {
    let name = format!("moto-{}", Digest::from_content(include_bytes!("moto.txt")).short());
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    // Tests run in separate processes, so use a file lock to download only once.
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

/// Returns the address of this process's S3 server, which exits when its stdin closes.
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

/// A unique prefix in the bucket `tests`.
pub struct TestBucket {
    /// The proxy through which registries reach the bucket.
    pub proxy: Proxy,
    /// Key prefix, with a trailing slash.
    pub prefix: String,
    /// A client that bypasses fault injection.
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
        // Use special characters to exercise request signing.
        let prefix = format!("a b+ü/{}/", dir.path().file_name().expect("a name").display());
        let (proxy, straight) = (Proxy::before(server).await, Proxy::before(server).await);
        let direct = Bucket::open(&address(&straight, "", dir.path(), "")).expect("a bucket");
        TestBucket { proxy, prefix, direct, _straight: straight, dir }
    }

    /// Returns the proxied S3 URL with the minimum part size and the given `parameters`.
    pub fn address(&self, parameters: &str) -> Address {
        address(&self.proxy, &self.prefix, self.dir.path(), parameters)
    }

    /// Lists the object names in `dir`.
    pub async fn names(&self, dir: &str) -> Vec<String> {
        let prefix = format!("{}{dir}/", self.prefix);
        let objects = self.direct.list(&prefix).await.expect("list").objects;
        objects.into_iter().map(|object| object.key[prefix.len()..].to_owned()).collect()
    }

    /// Returns the number of open multipart uploads.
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

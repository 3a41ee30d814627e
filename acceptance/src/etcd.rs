//! A three-member etcd cluster (Debian's build) with client certificate authentication and fault injection.
//! The `cluster` crate's tests also include this file.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Number of etcd members. Member indices start at 0.
pub const MEMBERS: usize = 3;
const CLIENT_PORT: usize = 12379;
const PEER_PORT: usize = 12479;

/// A running etcd. Its members are killed on drop.
pub struct Etcd {
    ip: String,
    flags: Vec<String>,
    dir: TempDir,
    members: Mutex<[Option<Child>; MEMBERS]>,
}

impl Etcd {
    /// Starts the members on `ip`, which no other etcd may use, and waits for a leader.
    pub fn start(ip: &str, flags: &[&str]) -> Self {
        let dir = tempfile::Builder::new().prefix("gty-etcd-").tempdir().expect("a folder for etcd");
        let flags = flags.iter().map(|&flag| flag.to_owned()).collect();
        let etcd = Self { ip: ip.to_owned(), flags, dir, members: Mutex::default() };
        etcd.make_certificates().expect("certificates for etcd");
        etcd.revive();
        etcd
    }

    fn make_certificates(&self) -> Result<(), Box<dyn std::error::Error>> {
        let mut authority = CertificateParams::default();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?;
        fs::write(self.file("ca.pem"), authority.pem())?;
        // With authentication enabled, etcd uses the common name as the username.
        for name in ["server", "root", "gantry"] {
            let (mut params, key) = (CertificateParams::new([self.ip.clone()])?, KeyPair::generate()?);
            params.distinguished_name.push(DnType::CommonName, name);
            fs::write(self.file(&format!("{name}.pem")), params.signed_by(&key, &authority)?.pem())?;
            fs::write(self.file(&format!("{name}.key")), key.serialize_pem())?;
        }
        Ok(())
    }

    /// Returns the path of a generated file: `ca.pem`, or the managers' `gantry.pem` and `gantry.key`.
    pub fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns a member's client address as `host:port`.
    pub fn address(&self, member: usize) -> String {
        format!("{}:{}", self.ip, CLIENT_PORT + member)
    }

    /// Returns the `etcd://` store URL for Gantry.
    pub fn url(&self) -> String {
        format!("etcd://{}", (0..MEMBERS).map(|member| self.address(member)).collect::<Vec<_>>().join(","))
    }

    /// Returns the Gantry flags that give managers their etcd TLS credentials.
    pub fn access(&self) -> String {
        let [ca, cert, key] =
            ["ca.pem", "gantry.pem", "gantry.key"].map(|name| self.file(name).display().to_string());
        format!("--store-cacert {ca} --store-cert {cert} --store-key {key}")
    }

    fn lock(&self) -> MutexGuard<'_, [Option<Child>; MEMBERS]> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the flags that identify a member, used both to start and to restore it.
    fn identity(&self, member: usize) -> [String; 4] {
        let peer = |member: usize| format!("http://{}:{}", self.ip, PEER_PORT + member);
        let all: Vec<String> = (0..MEMBERS).map(|other| format!("m{other}={}", peer(other))).collect();
        [
            format!("--name=m{member}"),
            format!("--data-dir={}", self.file(&format!("m{member}")).display()),
            format!("--initial-advertise-peer-urls={}", peer(member)),
            format!("--initial-cluster={}", all.join(",")),
        ]
    }

    /// Starts any stopped members and waits until all respond.
    pub fn revive(&self) {
        for (member, child) in self.lock().iter_mut().enumerate().filter(|(_, child)| child.is_none()) {
            let log = File::options().create(true).append(true).open(self.file(&format!("m{member}.log")));
            let mut command = Command::new("etcd");
            command.args(self.identity(member)).args(&self.flags).current_dir(self.dir.path());
            command.arg(format!("--listen-peer-urls=http://{}:{}", self.ip, PEER_PORT + member));
            command.args(
                ["listen", "advertise"]
                    .map(|flag| format!("--{flag}-client-urls=https://{}", self.address(member))),
            );
            command.args([
                "--cert-file=server.pem",
                "--key-file=server.key",
                "--trusted-ca-file=ca.pem",
                "--client-cert-auth",
            ]);
            *child = Some(
                command.stderr(log.expect("a log for etcd")).spawn().expect("etcd (Debian: etcd-server)"),
            );
        }
        let begun = Instant::now();
        for member in 0..MEMBERS {
            while let Err(reason) = self.ask(member..member + 1, &["get", "anything"]) {
                let log = || fs::read_to_string(self.file(&format!("m{member}.log"))).unwrap_or_default();
                assert!(
                    begun.elapsed() < Duration::from_secs(60),
                    "etcd does not answer: {reason}\n{}",
                    log()
                );
                std::thread::sleep(Duration::from_millis(50));
            }
        }
    }

    /// Kills a member.
    pub fn kill(&self, member: usize) {
        if let Some(mut child) = self.lock()[member].take() {
            let _ended = child.kill().and_then(|()| child.wait());
        }
    }

    /// Sends `STOP` or `CONT` to a member. A suspended member accepts connections but never responds.
    pub fn signal(&self, member: usize, signal: &str) {
        let pid = self.lock()[member].as_ref().expect("a member that runs").id();
        let sent = Command::new("sh").arg("-c").arg(format!("kill -{signal} {pid}")).status();
        assert!(sent.is_ok_and(|status| status.success()), "send {signal} to etcd");
    }

    fn ask(&self, members: std::ops::Range<usize>, args: &[&str]) -> Result<Vec<u8>, String> {
        let endpoints: Vec<String> =
            members.map(|member| format!("https://{}", self.address(member))).collect();
        let mut command = Command::new("etcdctl");
        command.current_dir(self.dir.path()).arg(format!("--endpoints={}", endpoints.join(",")));
        command
            .args(["--cacert=ca.pem", "--cert=root.pem", "--key=root.key", "--command-timeout=20s"])
            .args(args);
        let output = command.output().expect("etcdctl (Debian: etcd-client)");
        if output.status.success() {
            Ok(output.stdout)
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into())
        }
    }

    /// Runs `etcdctl` and returns its stdout.
    pub fn ctl(&self, args: &[&str]) -> Vec<u8> {
        self.ask(0..MEMBERS, args).unwrap_or_else(|reason| panic!("etcdctl {args:?}: {reason}"))
    }

    /// Lists all keys.
    pub fn keys(&self) -> Vec<String> {
        let listed = self.ctl(&["get", "--prefix", "--keys-only", ""]);
        String::from_utf8_lossy(&listed).split_whitespace().map(str::to_owned).collect()
    }

    /// Adds 100 kB to the revision history, unless the quota is exhausted.
    pub fn fill(&self) {
        let _full = self.ask(0..MEMBERS, &["put", "filler", &"x".repeat(100_000)]);
    }

    /// Compacts the history up to the current revision.
    pub fn compact(&self) {
        let answer =
            serde_json::from_slice::<serde_json::Value>(&self.ctl(&["get", "anything", "--write-out=json"]));
        self.ctl(&[
            "compact",
            "--physical",
            &answer.expect("JSON of etcdctl")["header"]["revision"].to_string(),
        ]);
    }

    /// Saves a snapshot.
    pub fn save(&self) {
        self.ask(0..1, &["snapshot", "save", "backup"]).expect("a backup of etcd");
    }

    /// Recreates all members from the snapshot taken by [`Self::save`].
    pub fn restore(&self) {
        (0..MEMBERS).for_each(|member| self.kill(member));
        for member in 0..MEMBERS {
            fs::remove_dir_all(self.file(&format!("m{member}"))).expect("remove etcd's data");
            let identity = self.identity(member);
            let args: Vec<&str> = ["snapshot", "restore", "backup"]
                .into_iter()
                .chain(identity.iter().map(String::as_str))
                .collect();
            self.ctl(&args);
        }
        self.revive();
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        (0..MEMBERS).for_each(|member| self.kill(member));
    }
}

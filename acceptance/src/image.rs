//! Builds images for the tests and the demo, each from one static executable and the files that it needs.

use crate::docker::Docker;
use std::path::{Path, PathBuf};

/// Returns the path of the sample server built by `cargo xtask build`.
pub fn sample_server() -> PathBuf {
    std::env::var_os("GANTRY_SAMPLE_SERVER").map_or_else(
        || panic!("GANTRY_SAMPLE_SERVER is not set: run these tests with cargo xtask test"),
        PathBuf::from,
    )
}

/// Builds a root filesystem with the sample server, BusyBox applets, and standard directories and accounts.
pub fn sample_rootfs() -> Vec<u8> {
    let mut rootfs = Rootfs::with_busybox(APPLETS);
    rootfs.file("sample-server", 0o755, &read(&sample_server()));
    rootfs.finish()
}

const PASSWD: &[u8] = b"root:x:0:0:root:/root:/bin/sh
daemon:x:1:1:daemon:/usr/sbin:/bin/false
postgres:x:70:70::/var:/bin/sh
user:x:1000:1000::/home:/bin/sh
nobody:x:65534:65534:nobody:/:/bin/false
";
const GROUP: &[u8] = b"root:x:0:
daemon:x:1:
wheel:x:10:
audio:x:29:
staff:x:50:
postgres:x:70:
user:x:1000:
extra:x:2000:user
nogroup:x:65534:
";

/// A builder for root filesystem archives.
pub struct Rootfs(tar::Builder<Vec<u8>>);

impl Rootfs {
    /// Creates a root filesystem with the given BusyBox applets and standard directories and accounts.
    pub fn with_busybox<S: AsRef<str>>(names: &[S]) -> Self {
        let mut archive = tar::Builder::new(Vec::new());
        for dir in ["bin", "etc", "tmp", "var", "var/opt", "root", "home", "run", "usr", "usr/bin"] {
            let mode = if dir == "tmp" { 0o1777 } else { 0o755 };
            entry(&mut archive, dir, tar::EntryType::Directory, mode, &[], None);
        }
        let mut rootfs = Self(archive);
        rootfs.file("etc/passwd", 0o644, PASSWD);
        rootfs.file("etc/group", 0o644, GROUP);
        rootfs.file("bin/busybox", 0o755, &read(&busybox()));
        for name in names {
            rootfs.link(&format!("bin/{}", name.as_ref()), "busybox");
        }
        rootfs
    }

    /// Adds a file.
    pub fn file(&mut self, name: &str, mode: u32, content: &[u8]) {
        file(&mut self.0, name, mode, content);
    }

    /// Adds a symbolic link.
    pub fn link(&mut self, name: &str, target: &str) {
        entry(&mut self.0, name, tar::EntryType::Symlink, 0o777, &[], Some(target));
    }

    /// Returns the finished archive.
    pub fn finish(self) -> Vec<u8> {
        self.0.into_inner().unwrap_or_else(|e| panic!("write a root file system: {e}"))
    }
}

/// Builds a root filesystem with BusyBox and `files` incompressible files. One in a hundred depends on
/// `version`.
pub fn filled_rootfs(files: usize, file_bytes: usize, version: u64) -> Vec<u8> {
    let mut rootfs = Rootfs::with_busybox(APPLETS);
    for index in 0..files as u64 {
        let mut random =
            crate::random::Random::new(if index % 100 == 0 { version << 32 | index } else { index });
        let words = (0..file_bytes / 8).map(|_| random.below(u64::MAX).to_le_bytes());
        rootfs.file(&format!("lib/{}/{index}", index / 50), 0o644, Vec::from_iter(words).as_flattened());
    }
    rootfs.finish()
}

/// Builds a root filesystem containing only the sample server.
pub fn server_rootfs() -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    file(&mut archive, "sample-server", 0o755, &read(&sample_server()));
    archive.into_inner().unwrap_or_else(|e| panic!("write the sample archive: {e}"))
}

/// Packs a root filesystem into a single-layer image archive for `docker load` or `ctr image import`.
pub fn archive_of(rootfs: &[u8], name: &str) -> Vec<u8> {
    use sha2::Digest;
    use std::fmt::Write;
    let digest = |bytes: &[u8]| {
        sha2::Sha256::digest(bytes).iter().fold(String::new(), |mut text, byte| {
            // Writing to a string does not fail.
            let _ = write!(text, "{byte:02x}");
            text
        })
    };
    let config = serde_json::json!({
        "architecture": "amd64",
        "os": "linux",
        "config": {"Env": ["PATH=/usr/bin:/bin"], "Cmd": ["sh"]},
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{}", digest(rootfs))]},
    })
    .to_string();
    let config_name = format!("{}.json", digest(config.as_bytes()));
    let manifest = serde_json::json!([{"Config": config_name, "RepoTags": [name], "Layers": ["layer.tar"]}]);
    let mut archive = tar::Builder::new(Vec::new());
    file(&mut archive, &config_name, 0o644, config.as_bytes());
    file(&mut archive, "layer.tar", 0o644, rootfs);
    file(&mut archive, "manifest.json", 0o644, manifest.to_string().as_bytes());
    archive.into_inner().unwrap_or_else(|e| panic!("write an image archive: {e}"))
}

/// An image that is being built: a root file system and its configuration.
#[derive(Debug, Clone)]
pub struct Image {
    rootfs: Vec<u8>,
    changes: Vec<String>,
}

impl Image {
    /// Creates an image from a root filesystem archive.
    pub fn new(rootfs: &[u8]) -> Self {
        Self { rootfs: rootfs.to_owned(), changes: Vec::new() }
    }

    /// Adds a Dockerfile instruction.
    #[must_use]
    pub fn change(mut self, instruction: &str) -> Self {
        self.changes.push(instruction.to_owned());
        self
    }

    /// Imports the image into a node under this name.
    pub fn import(&self, docker: &Docker, name: &str) {
        let archive = tempfile::NamedTempFile::new().unwrap_or_else(|e| panic!("make a file: {e}"));
        let path = archive.path().display().to_string();
        std::fs::write(archive.path(), &self.rootfs).unwrap_or_else(|e| panic!("write {path}: {e}"));
        let changes = self.changes.iter().flat_map(|change| ["-c", change]);
        docker
            .ok_args(&["import"].into_iter().chain(changes).chain([path.as_str(), name]).collect::<Vec<_>>());
    }
}

/// The commands that the tests call inside containers.
const APPLETS: &[&str] = &[
    "sh", "ls", "cat", "echo", "sleep", "true", "false", "id", "env", "pwd", "hostname", "ps", "kill",
    "mkdir", "rm", "touch", "stat", "mount", "ping", "nslookup", "wget", "nc", "ip", "ifconfig", "route",
    "head", "tail", "grep", "wc", "seq", "dd", "chmod", "chown", "mknod", "test", "stty", "tty", "tr",
    "date", "nproc", "ulimit", "df", "find", "sort", "yes", "od", "cut", "sync", "printf", "trap", "free",
    "umount", "ln", "awk", "sed", "readlink",
];

/// Returns the path of Debian's static BusyBox.
pub fn busybox() -> PathBuf {
    ["/bin/busybox", "/usr/bin/busybox"]
        .iter()
        .map(PathBuf::from)
        .find(|p| p.exists())
        .unwrap_or_else(|| panic!("no busybox: install Debian's package busybox-static"))
}

fn read(path: &Path) -> Vec<u8> {
    std::fs::read(path).unwrap_or_else(|e| panic!("read {}: {e}", path.display()))
}

fn file(archive: &mut tar::Builder<Vec<u8>>, name: &str, mode: u32, content: &[u8]) {
    entry(archive, name, tar::EntryType::Regular, mode, content, None);
}

fn entry(
    archive: &mut tar::Builder<Vec<u8>>,
    name: &str,
    kind: tar::EntryType,
    mode: u32,
    content: &[u8],
    link: Option<&str>,
) {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(1_700_000_000);
    header.set_size(content.len() as u64);
    let outcome = match link {
        Some(target) => archive.append_link(&mut header, name, target),
        None => archive.append_data(&mut header, name, content),
    };
    outcome.unwrap_or_else(|e| panic!("write {name} into the sample archive: {e}"));
}

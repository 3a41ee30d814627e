//! A cache of the executables, packages and root filesystems that tests download or build.
//!
//! Each entry is created once and stored in `target/fixtures` under a hash of its recipe, so changing the
//! recipe creates a new entry. Nothing is installed on the host.

use crate::suite::require;
use crate::wait;
use gantry_linux::netns::{self, NetNs};
use gantry_model::digest::Digest;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

/// Timeout for creating an entry. A Debian system with a dozen servers takes over five minutes on a busy
/// machine.
const BUILD_TIMEOUT: Duration = Duration::from_secs(20 * 60);

const NO_MICROMAMBA: &str = "needs conda-forge: install micromamba and add it to PATH";

/// The original network namespace, which downloads still use after [`isolate_network`].
static HOST_NETWORK: OnceLock<NetNs> = OnceLock::new();

/// Moves the calling thread, and the threads and processes that it starts, into a new network namespace.
///
/// Tests with a browser need this: Chromium aborts its requests whenever an address changes in its namespace,
/// as happens when another test starts or removes its nodes.
pub fn isolate_network() {
    HOST_NETWORK.get_or_init(|| NetNs::current().expect("open the host's network namespace"));
    netns::unshare_network().expect("create a network namespace");
    // Link-local addresses would appear a few seconds after each interface comes up.
    let _no_ipv6 = fs::write("/proc/sys/net/ipv6/conf/default/disable_ipv6", "1");
    wait::stdout(Command::new("ip").args(["link", "set", "lo", "up"]));
}

/// Returns the cache directory.
pub fn directory() -> PathBuf {
    let directory = std::env::var_os("GANTRY_FIXTURES");
    directory.expect("GANTRY_FIXTURES is not set: run this with cargo xtask").into()
}

/// Returns the file or directory that `create` writes to the path it is given. `recipe` must contain
/// everything that determines the content.
///
/// Concurrent callers wait for the first one. An entry whose creation was interrupted is created again.
pub fn cached(name: &str, recipe: &str, create: impl FnOnce(&Path) + Send) -> PathBuf {
    let entry = directory().join(format!("{name}-{}", Digest::from_content(recipe.as_bytes()).short()));
    // The content is created in place because conda packages contain their own absolute path.
    let (content, complete) = (entry.join(name), entry.join("complete"));
    let _lock = lock(&entry);
    if !complete.exists() {
        // Unlike `remove_dir_all`, this does not descend into mounts left by an interrupted command.
        wait::stdout(Command::new("rm").args(["-rf", "--one-file-system"]).arg(&entry));
        fs::create_dir(&entry).unwrap_or_else(|e| panic!("create {}: {e}", entry.display()));
        match HOST_NETWORK.get() {
            Some(host) => host.run(|| create(&content)).expect("enter the host's network namespace"),
            None => create(&content),
        }
        fs::write(&complete, recipe).unwrap_or_else(|e| panic!("write {}: {e}", complete.display()));
    }
    content
}

/// Like [`cached`], for content that one command creates. The command line is the recipe.
pub fn built_by(name: &str, command: impl Fn(&Path) -> Command + Sync) -> PathBuf {
    let recipe = format!("{:?}", command(Path::new(name)));
    cached(name, &recipe, |path| drop(wait::stdout_within(&mut command(path), BUILD_TIMEOUT)))
}

/// Returns a conda environment with these packages from conda-forge, each written as `NAME=VERSION`.
///
/// Tests that call this must require [`micromamba`].
pub fn conda(packages: &[&str]) -> PathBuf {
    let name = packages.first().and_then(|package| package.split('=').next()).unwrap_or("conda");
    assert!(packages.iter().all(|package| package.contains('=')), "pin the versions of {packages:?}");
    assert!(has_micromamba(), "{NO_MICROMAMBA}");
    built_by(name, |prefix| {
        let mut command = Command::new("micromamba");
        command.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]);
        command.arg(prefix).args(packages);
        command
    })
}

/// Checks that micromamba is installed, as [`conda`] requires. With `CI=true`, it always passes so that tests
/// fail instead of being skipped.
pub fn micromamba() -> Result<(), &'static str> {
    require(has_micromamba() || std::env::var_os("CI").is_some_and(|value| value == "true"), NO_MICROMAMBA)
}

/// Checks that the Rust compiler has the standard library for a target.
pub fn rust_target(triple: &str) -> Result<(), &'static str> {
    let output = Command::new("rustc").args(["--print", "target-libdir", "--target", triple]).output();
    let exists = output.is_ok_and(|it| Path::new(String::from_utf8_lossy(&it.stdout).trim()).exists());
    require(exists, "needs rustup target add")
}

fn has_micromamba() -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| directory.join("micromamba").exists())
}

/// Returns a directory whose `node_modules` has these packages from npm, each written as `NAME@VERSION`.
pub fn npm(name: &str, packages: &[&str]) -> PathBuf {
    built_by(name, |prefix| {
        let mut command = Command::new("npm");
        command.args([
            "install",
            "--no-audit",
            "--no-fund",
            "--no-save",
            "--ignore-scripts",
            "--omit=optional",
        ]);
        command.arg("--prefix").arg(prefix).args(packages);
        command
    })
}

/// Returns a tar archive of a minimal Debian 12 with these additional packages, separated by commas.
pub fn debian(packages: &str) -> PathBuf {
    built_by("debian.tar", |archive| {
        // These directories hold half of all files.
        let excluded = ["doc", "locale"].map(|name| format!("--dpkgopt=path-exclude=/usr/share/{name}/*"));
        let mut command = with_private_mounts("mmdebstrap");
        command.args(["--quiet", "--variant=minbase", "--dpkgopt=force-unsafe-io"]).args(excluded);
        command.arg(format!("--include={packages}"));
        command.arg("bookworm").arg(archive).arg("http://deb.debian.org/debian");
        command
    })
}

/// Returns a command that runs in its own mount namespace.
///
/// mmdebstrap mounts the host's /dev/shm, /proc and /sys in the tree that it creates, and leaves them there
/// if it is killed.
pub fn with_private_mounts(program: &str) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--mount", program]);
    command
}

/// Takes an exclusive lock for a path in the cache. The lock is released when the file is dropped.
pub(crate) fn lock(path: &Path) -> File {
    let path = path.with_added_extension("lock");
    let file = fs::create_dir_all(directory()).and_then(|()| File::create(&path));
    file.and_then(|file| file.lock().map(|()| file))
        .unwrap_or_else(|e| panic!("lock {}: {e}", path.display()))
}

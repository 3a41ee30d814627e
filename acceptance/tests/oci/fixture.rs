//! The OCI test fixture: the runtime under test, its container directories and host capabilities.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::oci::bundle::Bundle;

/// A runtime under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Runtime {
    /// gantry-runtime.
    Gantry,
    /// runc.
    Runc,
    /// crun.
    Crun,
}

impl Runtime {
    /// All runtimes, in the order of the document's columns.
    pub const ALL: [Runtime; 3] = [Runtime::Gantry, Runtime::Runc, Runtime::Crun];

    fn program(self) -> PathBuf {
        match self {
            Runtime::Gantry => crate::engines::gantry_runtime(),
            Runtime::Runc => "/usr/sbin/runc".into(),
            Runtime::Crun => "/usr/bin/crun".into(),
        }
    }

    /// Returns the name used in the conformance document.
    pub fn name(self) -> &'static str {
        match self {
            Runtime::Gantry => "gantry",
            Runtime::Runc => "runc",
            Runtime::Crun => "crun",
        }
    }
}

/// The cgroup layout of this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// Each controller has its own hierarchy.
    V1,
    /// There is only the unified hierarchy.
    V2,
}

impl Layout {
    /// Detects the host's cgroup layout.
    pub fn detect() -> Layout {
        if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() { Layout::V2 } else { Layout::V1 }
    }
}

/// Per-test state for one runtime.
pub struct Fixture {
    /// Path of the runtime's executable.
    pub program: PathBuf,
    /// The cgroup layout of this machine.
    pub layout: Layout,
    dir: tempfile::TempDir,
    number: AtomicU32,
}

/// Returns the parent cgroup of all test containers.
pub fn cgroup_parent() -> String {
    format!("/gty-oci-{}", std::process::id())
}

impl Fixture {
    /// Prepares a directory for the containers of a runtime.
    pub fn open(runtime: Runtime) -> Fixture {
        assert!(
            rustix::process::geteuid().is_root(),
            "this suite needs root: it makes namespaces and cgroups"
        );
        let probe = std::env::var_os("GANTRY_OCI_PROBE").expect("GANTRY_OCI_PROBE: run cargo xtask test");
        let dir = tempfile::Builder::new().prefix("gty-oci-").tempdir().expect("make a folder");
        // Processes in user namespaces must be able to traverse this directory.
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        fs::set_permissions(dir.path(), mode).expect("open the folder to all");
        for (from, name) in [(Path::new(&probe), "probe"), (Path::new("/bin/busybox"), "busybox")] {
            fs::copy(from, dir.path().join(name)).unwrap_or_else(|e| panic!("copy {}: {e}", from.display()));
        }
        if runtime == Runtime::Crun {
            isolate_crun();
        }
        Fixture { program: runtime.program(), layout: Layout::detect(), dir, number: AtomicU32::new(0) }
    }

    /// Creates a bundle that runs the probe.
    pub fn bundle(&self) -> Bundle {
        let number = self.number.fetch_add(1, Ordering::Relaxed);
        Bundle::new(self, self.dir.path(), number)
    }

    /// Returns the container's cgroup directory for `controller`.
    pub fn cgroup(&self, controller: &str, id: &str) -> PathBuf {
        let base = match self.layout {
            Layout::V1 => Path::new("/sys/fs/cgroup").join(controller),
            Layout::V2 => PathBuf::from("/sys/fs/cgroup"),
        };
        base.join(cgroup_parent().trim_start_matches('/')).join(id)
    }

    /// Builds a runtime command without global options.
    pub fn command(&self) -> Command {
        Command::new(&self.program)
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        let parent = cgroup_parent();
        let mut hierarchies: Vec<PathBuf> = fs::read_dir("/sys/fs/cgroup")
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
            .collect();
        hierarchies.push(PathBuf::from("/sys/fs/cgroup"));
        for hierarchy in hierarchies {
            clear(&hierarchy.join(parent.trim_start_matches('/')));
        }
    }
}

/// Removes a cgroup of this test, with the frozen processes and child cgroups that some runtimes leave in
/// it.
fn clear(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            clear(&entry.path());
        }
    }
    if dir.join("freezer.state").exists() {
        // The root of a hierarchy does not have this file.
        let _ = fs::write(dir.join("freezer.state"), "THAWED");
    }
    let processes = fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
    for pid in processes.lines().filter_map(|line| line.parse().ok()) {
        if let Ok(pidfd) = gantry_linux::process::pidfd(pid) {
            // The process may have exited already. 9 is SIGKILL (signal(7)).
            let _ = gantry_linux::process::signal(std::os::fd::AsFd::as_fd(&pidfd), 9);
            crate::oci::receiver::await_readable(&pidfd, "the end of what a runtime left");
        }
    }
    // The directory does not exist in hierarchies that no container used.
    let _ = fs::remove_dir(dir);
}

/// Moves this thread into a mount namespace for crun, which refuses a hybrid cgroup layout and changes the
/// owner of the `/dev/null` that it gets as a standard stream.
fn isolate_crun() {
    acceptance::cgroup_layout::hide_unified().expect("hide the unified hierarchy");
    let script =
        "mount -t tmpfs null /mnt && cp -a /dev/null /mnt && mount --bind /mnt/null /dev/null && umount /mnt";
    acceptance::wait::stdout(Command::new("sh").args(["-c", script]));
}

/// Requires a host without SELinux.
pub fn no_selinux() -> Result<(), &'static str> {
    acceptance::suite::require(!Path::new("/sys/fs/selinux/enforce").exists(), "this kernel has SELinux")
}

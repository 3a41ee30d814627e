//! Garbage collection: retention rules, log compression and a CI soak test. Each test gets a node with its
//! own small disk.

mod builds;
mod logs;
mod rules;
mod soak;

use acceptance::docker::Docker;
use acceptance::fake_registry::{FakeRegistry, Layer};
use acceptance::image::Rootfs;
use acceptance::nodes::{Nodes, Setup};
use acceptance::suite::Suite;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use std::ffi::CString;
use std::path::PathBuf;

const MB: usize = 1 << 20;

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add("gc", || (), &[rules::CASES, logs::CASES, builds::CASES, soak::CASES]);
}

/// A file system of a fixed size.
struct Disk(tempfile::TempDir);

impl Disk {
    fn new(megabytes: usize) -> Disk {
        let dir = tempfile::tempdir().expect("a folder");
        let options = CString::new(format!("size={megabytes}m")).expect("options");
        mount("gantry-collection", dir.path(), "tmpfs", MountFlags::empty(), options.as_c_str())
            .expect("a tmpfs");
        Disk(dir)
    }

    /// Returns the disk usage in percent.
    fn used(&self) -> u64 {
        let disk = rustix::fs::statvfs(self.0.path()).expect("the disk");
        100 - disk.f_bavail * 100 / disk.f_blocks
    }

    /// Fills the disk to `percent` with a file that the daemon does not manage.
    fn fill(&self, percent: u64) -> PathBuf {
        let (path, disk) =
            (self.0.path().join("ballast"), rustix::fs::statvfs(self.0.path()).expect("the disk"));
        let blocks = disk.f_bavail - disk.f_blocks * (100 - percent) / 100;
        // The write may fail if the daemon allocates a block meanwhile, which leaves the disk just as full.
        let _full = std::fs::write(&path, vec![1; usize::try_from(blocks * disk.f_frsize).expect("a size")]);
        path
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _gone = unmount(self.0.path(), UnmountFlags::DETACH);
    }
}

/// A node on a small disk, with a registry.
struct Server {
    nodes: Nodes,
    disk: Disk,
    registry: FakeRegistry,
    /// The base layer shared by all images.
    base: Layer,
}

impl Server {
    /// Starts a node with the given garbage collection settings.
    fn start(megabytes: usize, settings: &str) -> Server {
        let disk = Disk::new(megabytes);
        let data = format!("--data-root={}", disk.0.path().join("data").display());
        let nodes = setup(1, settings).flags(&[&data]).up();
        Server { registry: FakeRegistry::start(&nodes), nodes, disk, base: busybox() }
    }

    fn docker(&self) -> &Docker {
        self.nodes.docker(1)
    }

    /// Adds an image with a unique layer of `bytes` bytes to the registry and returns its reference. It takes
    /// twice that space on a node.
    fn offer(&self, name: &str, bytes: usize) -> String {
        self.registry.add(name, &[&self.base, &Layer::of_size(name, bytes)])
    }

    /// Like [`Self::offer`], but also pulls the image.
    fn pull(&self, name: &str, bytes: usize) -> String {
        let image = self.offer(name, bytes);
        self.docker().ok(&format!("pull {image}"));
        image
    }

    /// Writes a build context and returns its directory.
    fn context(&self, dockerfile: &str) -> String {
        let dir = self.nodes.path("context");
        std::fs::create_dir_all(&dir).expect("a folder");
        std::fs::write(dir.join("Dockerfile"), dockerfile).expect("a Dockerfile");
        dir.display().to_string()
    }
}

impl Drop for Server {
    /// Unpauses all containers, because frozen processes cannot be killed and would block teardown.
    fn drop(&mut self) {
        let paused = self.docker().try_run(["ps", "-q", "--filter", "status=paused"]).out;
        paused.lines().for_each(|id| drop(self.docker().try_run(["unpause", id])));
    }
}

fn setup(count: usize, settings: &str) -> Setup {
    let flags: Vec<&str> = settings.split_whitespace().flat_map(|setting| ["--gc", setting]).collect();
    Setup::new(count).flags(&flags)
}

fn busybox() -> Layer {
    Layer::plain(&Rootfs::with_busybox(&["sh", "true", "sleep", "seq", "dd", "touch", "cat"]).finish())
}

fn exists(docker: &Docker, kind: &str, name: &str) -> bool {
    docker.try_run([kind, "inspect", name]).code == 0
}

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    let missing: Vec<_> = parts.iter().filter(|part| !text.contains(**part)).collect();
    assert!(missing.is_empty(), "{missing:?} are not in:\n{text}");
}

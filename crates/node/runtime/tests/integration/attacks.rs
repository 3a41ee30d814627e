//! Reproduces known attacks on other runtimes from a malicious image, neighboring container or container
//! process, and checks that the host is unchanged. See docs/internals/runtime-security.md for the list. Needs
//! root.

mod descriptors;
mod exec;
mod executable;
mod image;
mod inside;
mod symlink_races;

use crate::harness;
use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Output, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use crate::harness::{Sandbox, WAIT_TIMEOUT};
use gantry_runtime::oci::Mount;
use rustix::fs::{CWD, RenameFlags};

/// How long each race test runs.
const RACE_DURATION: Duration = Duration::from_secs(2);

/// Minimum number of container runs for a meaningful race test.
const MIN_ATTEMPTS: u32 = 6;

fn bind(source: &Path, destination: &str, options: &[&str]) -> Mount {
    Mount {
        destination: destination.into(),
        kind: Some("bind".into()),
        source: Some(source.to_str().unwrap().into()),
        options: options.iter().map(|option| (*option).to_owned()).collect(),
        ..Mount::default()
    }
}

/// Adds busybox applet symlinks to the rootfs.
fn applets(sandbox: &Sandbox, names: &[&str]) {
    for name in names {
        symlink("busybox", sandbox.rootfs().join("bin").join(name)).unwrap();
    }
}

/// A host directory with known contents that no container may modify.
struct Sentinel {
    dir: tempfile::TempDir,
}

impl Sentinel {
    fn new() -> Sentinel {
        let dir = tempfile::Builder::new().prefix("gty-outside-").tempdir().unwrap();
        fs::write(dir.path().join("file"), "host").unwrap();
        fs::create_dir(dir.path().join("empty")).unwrap();
        Sentinel { dir }
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Asserts that nothing in the directory was added, removed, modified or mounted over.
    fn check(&self) {
        let mut names: Vec<_> =
            fs::read_dir(self.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        assert_eq!(names, ["empty", "file"]);
        assert_eq!(fs::read_to_string(self.path().join("file")).unwrap(), "host");
        assert_eq!(fs::read_dir(self.path().join("empty")).unwrap().count(), 0);
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        assert!(!mounts.contains(self.path().to_str().unwrap()), "{mounts}");
    }
}

/// Simulates an attacker by swapping two paths in a tight loop until dropped.
struct Swapper {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<u64>>,
}

impl Swapper {
    fn new(a: PathBuf, b: PathBuf) -> Swapper {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            let mut swaps = 0;
            while !stopped.load(Ordering::Relaxed) {
                // A path may be briefly missing if the container also modifies it.
                if rustix::fs::renameat_with(CWD, &a, CWD, &b, RenameFlags::EXCHANGE).is_ok() {
                    swaps += 1;
                }
            }
            swaps
        });
        Swapper { stop, thread: Some(thread) }
    }

    /// Stops the thread and returns the number of swaps.
    fn swaps(mut self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take().unwrap().join().unwrap()
    }
}

impl Drop for Swapper {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Runs a container to completion, killing it if it hangs.
fn run_to_its_end(sandbox: &Sandbox) -> Output {
    sandbox.save();
    let mut command = sandbox.command(&["run", &sandbox.id]);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let end = Instant::now() + WAIT_TIMEOUT;
    while child.try_wait().unwrap().is_none() {
        if Instant::now() > end {
            let state = sandbox.state();
            child.kill().unwrap();
            panic!("held up: {state}");
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    child.wait_with_output().unwrap()
}

/// The results of a race test.
struct Race {
    attempts: u32,
    successes: u32,
    last: String,
}

impl Race {
    /// Asserts that the race was exercised: paths were swapped and at least one container ran.
    fn check(&self, swapper: Swapper) {
        let swaps = swapper.swaps();
        let (attempts, successes) = (self.attempts, self.successes);
        assert!(
            swaps > 100 && attempts >= MIN_ATTEMPTS && successes > 0,
            "{swaps} {attempts} {successes} {}",
            self.last
        );
    }
}

/// Repeats `attempt` for [`RACE_DURATION`], or longer if needed to exercise the race.
fn for_the_time_of_a_race(mut attempt: impl FnMut() -> Output) -> Race {
    let start = Instant::now();
    let mut race = Race { attempts: 0, successes: 0, last: String::new() };
    let unfinished = |race: &Race| race.successes == 0 || race.attempts < MIN_ATTEMPTS;
    while start.elapsed() < RACE_DURATION || unfinished(&race) && start.elapsed() < WAIT_TIMEOUT {
        let output = attempt();
        race.attempts += 1;
        race.successes += u32::from(output.status.success());
        race.last = harness::text(&output.stderr);
    }
    race
}

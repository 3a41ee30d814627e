//! Helper lifecycle tests: outliving the supervisor, reconnecting, and replacing an outdated or hung helper.
//! The test binary re-executes itself as the helper.

use gantry_helper::{Identity, Service, Supervisor, serve, watch};
use parking_lot::Mutex;
use rustix::fd::OwnedFd;
use std::path::Path;
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::{Duration, Instant};

const OLD: Identity = Identity { name: "counter", version: "1" };
const NEW: Identity = Identity { name: "counter", version: "2" };
const DIR: &str = "HELPER_DIR";
const VERSION: &str = "HELPER_VERSION";

/// A service that adds numbers and replies with the sum and its PID.
#[derive(Default)]
struct Counter(Mutex<u64>);

impl Service for Counter {
    type Request = u64;
    type Reply = (u64, u32);

    fn answer(&self, request: u64, _fds: Vec<OwnedFd>) -> (u64, u32) {
        let mut sum = self.0.lock();
        *sum += request;
        (*sum, std::process::id())
    }

    fn is_idle(&self) -> bool {
        true
    }
}

/// Not a test: the helper's main function. It does nothing in a normal run.
#[test]
fn helper() {
    let (Some(dir), Ok(version)) = (std::env::var_os(DIR), std::env::var(VERSION)) else { return };
    let identity = if version == OLD.version { OLD } else { NEW };
    serve(identity, Path::new(&dir), Arc::new(Counter::default())).unwrap().until_unneeded();
}

/// A supervisor that runs the test binary as its helper.
struct TestSupervisor {
    dir: tempfile::TempDir,
}

impl TestSupervisor {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap() }
    }

    fn supervisor(&self, identity: Identity) -> Supervisor {
        Supervisor::new(identity, vec!["unused".into()], self.dir.path())
    }

    fn spawn(&self, identity: Identity) -> std::io::Result<Child> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["--exact", "helper", "--quiet"]);
        command.env(DIR, self.dir.path()).env(VERSION, identity.version);
        command.stdout(std::process::Stdio::null()).spawn()
    }

    /// Starts the helper or connects to a running one.
    fn start(&self, identity: Identity) -> Supervisor {
        let supervisor = self.supervisor(identity);
        supervisor.start(|_| self.spawn(identity)).unwrap();
        supervisor
    }
}

impl Drop for TestSupervisor {
    fn drop(&mut self) {
        let supervisor = self.supervisor(NEW);
        let _ = supervisor.start(|_| Err(std::io::Error::other("only a running one")));
        supervisor.end();
    }
}

fn add(supervisor: &Supervisor, number: u64) -> (u64, u32) {
    supervisor.ask(&number, &[]).unwrap()
}

fn until(what: &str, holds: impl Fn() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < Duration::from_secs(20), "{what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn the_next_supervisor_finds_the_same_process_with_its_state() {
    let started = TestSupervisor::new();
    let first = started.start(NEW);
    let (sum, pid) = add(&first, 5);
    drop(first);
    assert_eq!((sum, add(&started.start(NEW), 1)), (5, (6, pid)));
}

#[test]
fn a_process_of_another_version_is_replaced_and_ends() {
    let started = TestSupervisor::new();
    let (_, pid) = add(&started.start(OLD), 5);
    let (sum, other) = add(&started.start(NEW), 1);
    assert_eq!(sum, 1);
    assert_ne!(pid, other);
    until("the old process ends", || !Path::new(&format!("/proc/{pid}/cwd")).exists());
}

#[test]
fn a_process_that_another_executable_started_serves_until_the_next_supervisor() {
    let started = TestSupervisor::new();
    let supervisor = started.supervisor(OLD);
    supervisor.start(|_| started.spawn(NEW)).unwrap();
    let (_, pid) = add(&supervisor, 5);
    assert_eq!(add(&started.start(NEW), 1), (6, pid));
}

#[test]
fn a_process_that_hangs_is_killed_and_replaced() {
    let started = TestSupervisor::new();
    let (_, pid) = add(&started.start(NEW), 5);
    let process = rustix::process::Pid::from_raw(i32::try_from(pid).unwrap()).unwrap();
    rustix::process::kill_process(process, rustix::process::Signal::STOP).unwrap();
    let (sum, other) = add(&started.start(NEW), 1);
    assert_eq!(sum, 1);
    assert_ne!(pid, other);
    until("the old process ends", || !Path::new(&format!("/proc/{pid}/cwd")).exists());
    assert_eq!(add(&started.start(NEW), 1), (2, other));
}

#[test]
fn a_dead_process_is_started_again() {
    let started = Arc::new(TestSupervisor::new());
    let supervisor = Arc::new(started.start(NEW));
    let (_, pid) = add(&supervisor, 5);
    let again = supervisor.clone();
    watch(Arc::downgrade(&started), supervisor.clone(), move |started| {
        again.start(|_| started.spawn(NEW)).unwrap();
    });
    let process = rustix::process::Pid::from_raw(i32::try_from(pid).unwrap()).unwrap();
    rustix::process::kill_process(process, rustix::process::Signal::KILL).unwrap();
    until("another process answers", || {
        supervisor.ask::<_, (u64, u32)>(&0_u64, &[]).is_ok_and(|(_, other)| other != pid)
    });
}

#[test]
fn a_program_that_ends_at_once_is_reported() {
    let started = TestSupervisor::new();
    let supervisor = started.supervisor(NEW);
    let error = supervisor.start(|_| Command::new("/bin/false").spawn()).unwrap_err();
    assert!(error.source.to_string().contains("exit status: 1"), "{}", error.source);
}

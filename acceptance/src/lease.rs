//! Allocates unique playground names to concurrent tests and cleans up after failed or interrupted ones.

use gantry_cli::playground::{self, Playground};
use gantry_model::error::chain;
use std::fs::{self, File, TryLockError};
use std::sync::{Mutex, Once, PoisonError};
use tokio::signal::unix::{SignalKind, signal};

/// How many lines of each daemon's log a failed test prints.
const LOG_LINES: usize = 40;

/// Each playground takes one of 256 subnets.
const MAX_PLAYGROUNDS: u32 = 256;

/// The names that this process holds.
static HELD: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// An exclusive lease on a playground name. Dropping it removes the playground.
pub(crate) struct Lease {
    pub(crate) name: String,
    _lock: File,
}

impl Lease {
    /// Acquires the first free name and removes any playground that a killed test left under it.
    pub(crate) fn acquire() -> Self {
        static HANDLER: Once = Once::new();
        HANDLER.call_once(clean_up_on_signal);
        (0..MAX_PLAYGROUNDS)
            .find_map(|number| Self::try_acquire(format!("test{number}")))
            .expect("a free playground name")
    }

    fn try_acquire(name: String) -> Option<Self> {
        let path = format!("/run/lock/gantry-{name}.lock");
        let file = File::create(&path).unwrap_or_else(|e| panic!("create {path}: {e}"));
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return None,
            Err(TryLockError::Error(error)) => panic!("lock {path}: {error}"),
        }
        // Skip names that cannot be cleaned up, so that one test's leak does not fail the next.
        remove(&name).then_some(())?;
        HELD.lock().unwrap_or_else(PoisonError::into_inner).push(name.clone());
        Some(Self { name, _lock: file })
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        // If the signal handler is running, this blocks until it exits the process.
        HELD.lock().unwrap_or_else(PoisonError::into_inner).retain(|name| *name != self.name);
        if std::thread::panicking() {
            print_logs(&self.name);
        }
        if std::env::var_os("GANTRY_KEEP").is_some() {
            eprintln!(
                "playground {0} is still up; `gantry playground down --name {0}` removes it",
                self.name
            );
        } else {
            assert!(remove(&self.name) || std::thread::panicking(), "the test has left something behind");
        }
    }
}

/// Removes this process's playgrounds on SIGTERM (a nextest timeout), SIGINT or SIGHUP. These signals neither
/// run destructors nor reach the daemons, which are in other process groups.
fn clean_up_on_signal() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().expect("start a runtime");
    let [mut terminate, mut interrupt, mut hangup] =
        [SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup()]
            .map(|kind| runtime.block_on(async { signal(kind) }).expect("handle a signal"));
    std::thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
                _ = hangup.recv() => {}
            }
        });
        let held = HELD.lock().unwrap_or_else(PoisonError::into_inner);
        for name in held.iter() {
            print_logs(name);
            remove(name);
        }
        std::process::exit(1);
    });
}

/// Removes a playground. Prints the error and returns `false` if cleanup is incomplete.
fn remove(name: &str) -> bool {
    playground::down(name)
        .inspect_err(|error| eprintln!("remove playground {name}: {}", chain(error)))
        .is_ok()
}

/// Prints the end of each daemon's log, and saves a complete copy.
fn print_logs(name: &str) {
    for node in Playground::open(name).map(|playground| playground.nodes).unwrap_or_default() {
        let log = String::from_utf8_lossy(&fs::read(&node.log).unwrap_or_default()).into_owned();
        let file = format!("{}-{name}-{}.log", std::process::id(), node.hostname);
        let copy = crate::artifact(&file);
        let saved = fs::write(&copy, &log)
            .map_or_else(|e| format!("not saved: {e}"), |()| copy.display().to_string());
        let lines: Vec<&str> = log.lines().collect();
        let tail = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
        eprintln!("--- daemon log of {} ({saved}) ---\n{tail}", node.hostname);
    }
}

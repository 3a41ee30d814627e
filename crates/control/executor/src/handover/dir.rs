//! The directory for one handover, located in the slot directory and named after the new task.
//!
//! Both containers can write to it, so its contents are untrusted: paths are confined to the slot directory,
//! and file contents are never read.

use gantry_linux::root::{Root, RootError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// Name of a symlink in the slot directory. The old process follows the symlink to find the directory of the
/// current handover.
const NEXT_LINK: &str = "next";
/// Name of the symlink that records the handover's outcome as its target. Only the first attempt to create
/// the symlink succeeds, so the daemon and both processes agree on the outcome.
const OUTCOME_LINK: &str = "outcome";
const TAKEN: &str = "taken";
const KEPT: &str = "kept";
/// Name of the file that records that the old process was asked to hand over its state. If the file exists, a
/// restarted daemon does not ask again.
const ASKED_FILE: &str = "asked";

/// A marker file that a process creates to signal progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Marker {
    /// The new process is ready to receive the state.
    Ready,
    /// The old process has sent all of its state.
    Done,
}

/// The result of a handover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// No handover took place, so the process started without inherited state.
    Absent,
    /// The new process took the state.
    Taken,
    /// The old process kept the state.
    Kept,
}

/// Location of a handover. Holds no file descriptors, because the slot directory is unmounted when its last
/// container stops.
#[derive(Debug)]
pub struct HandoverDir {
    slot: PathBuf,
    name: PathBuf,
}

impl HandoverDir {
    /// Creates a handle to the handover directory of `task`, located inside the directory `slot`. The task
    /// receives its predecessor's state through the handover directory.
    pub fn new(slot: PathBuf, task: &str) -> Self {
        Self { slot, name: task.into() }
    }

    /// Creates the directory and removes leftovers from earlier handovers. Performs blocking I/O.
    ///
    /// `elders` lists the handover directories of older containers that are still running. These are kept,
    /// because a process whose directory is missing would assume that it has no predecessor.
    pub fn begin(&self, elders: &[Self]) -> Result<(), RootError> {
        let root = Root::open(&self.slot)?;
        for name in root.read_dir(".")?.iter().filter(|name| elders.iter().all(|elder| **name != elder.name))
        {
            root.remove_all(name)?;
        }
        root.mkdir(&self.name, 0o777)?;
        // The two processes may run as different users.
        root.chmod(&self.name, 0o777)?;
        root.symlink(&self.name, NEXT_LINK)
    }

    /// Returns whether the marker file exists.
    pub fn has(&self, mark: Marker) -> bool {
        let file = match mark {
            Marker::Ready => "ready",
            Marker::Done => "done",
        };
        Root::open(&self.slot).is_ok_and(|root| root.exists(self.name.join(file)))
    }

    /// Records that the daemon is asking the old process to hand over its state. If the request was already
    /// recorded, returns `false`.
    pub fn mark_asked(&self) -> Result<bool, RootError> {
        match Root::open(&self.slot)?.create_new(self.name.join(ASKED_FILE), 0o644) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
            made => made.map(|_| true),
        }
    }

    /// Returns the outcome, or `None` while the handover is in progress.
    pub fn outcome(&self) -> Option<Outcome> {
        let Ok(root) = Root::open(&self.slot) else { return Some(Outcome::Absent) };
        match root.readlink(self.name.join(OUTCOME_LINK)) {
            Ok(text) if text == Path::new(TAKEN) => Some(Outcome::Taken),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                (!root.exists(&self.name)).then_some(Outcome::Absent)
            }
            _ => Some(Outcome::Kept),
        }
    }

    /// Aborts the handover unless it already has an outcome, and returns the final outcome.
    pub fn give_up(&self) -> Outcome {
        // This fails if another party won the race or the directory is missing or full. Reading the symlink
        // gives the result either way.
        let _ = Root::open(&self.slot).and_then(|root| root.symlink(KEPT, self.name.join(OUTCOME_LINK)));
        self.outcome().unwrap_or(Outcome::Kept)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn the_first_outcome_counts() {
        let slot = tempfile::tempdir().unwrap();
        let [first, second, third] = ["a", "b", "c"].map(|task| HandoverDir::new(slot.path().into(), task));
        assert_eq!(first.give_up(), Outcome::Absent);
        second.begin(std::slice::from_ref(&first)).unwrap();
        assert_eq!(second.outcome(), None);
        assert_eq!((second.mark_asked().unwrap(), second.mark_asked().unwrap()), (true, false));
        symlink("taken", slot.path().join("next/outcome")).unwrap();
        assert_eq!(second.give_up(), Outcome::Taken);
        third.begin(std::slice::from_ref(&second)).unwrap();
        assert_eq!((second.outcome(), third.give_up()), (Some(Outcome::Taken), Outcome::Kept));
        assert!(symlink("taken", slot.path().join("c/outcome")).is_err());
    }

    #[test]
    fn links_of_a_container_lead_nowhere_outside() {
        let (slot, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::write(outside.path().join("ready"), "").unwrap();
        symlink(outside.path(), slot.path().join("b")).unwrap();
        let [first, second] = ["a", "b"].map(|task| HandoverDir::new(slot.path().into(), task));
        assert!(!second.has(Marker::Ready) && second.mark_asked().is_err());
        assert_eq!(second.give_up(), Outcome::Kept);
        second.begin(std::slice::from_ref(&first)).unwrap();
        assert_eq!(std::fs::read_dir(outside.path()).unwrap().count(), 1);
    }
}

//! The folder of one hand-over, in the folder of its slot. It has the name of the new task.
//!
//! Both containers write there, so nothing in it is trusted: no path leads out of the slot's folder, and no file is read.

use gantry_linux::root::{Root, RootError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// The link in the slot's folder that leads the old program to the hand-over.
const NEXT_LINK: &str = "next";
/// The link whose text is the outcome. Only the first one who makes it succeeds, so everybody sees the same.
const OUTCOME_LINK: &str = "outcome";
const TAKEN: &str = "taken";
const KEPT: &str = "kept";
/// The file that tells the next daemon not to ask again.
const ASKED_FILE: &str = "asked";

/// What a program says by making a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Marker {
    /// The new one can take the state.
    Ready,
    /// The old one has given all of it.
    Done,
}

/// How a hand-over has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// There was none: the program has begun with a state of its own.
    Absent,
    /// The new program has the state.
    Taken,
    /// The old one has it.
    Kept,
}

/// The place of a hand-over. Nothing is kept open, because the slot's folder is unmounted after its last container.
#[derive(Debug)]
pub struct HandoverDir {
    slot: PathBuf,
    name: PathBuf,
}

impl HandoverDir {
    /// The hand-over to a task.
    pub fn new(slot: PathBuf, task: &str) -> Self {
        Self { slot, name: task.into() }
    }

    /// Makes it, and removes what earlier ones have left. Those of the `elders`, which still run, stay: an overtaken program
    /// would take a missing folder for a first start. Blocks.
    pub fn begin(&self, elders: &[Self]) -> Result<(), RootError> {
        let root = Root::open(&self.slot)?;
        for name in root.read_dir(".")?.iter().filter(|name| elders.iter().all(|elder| **name != elder.name))
        {
            root.remove_all(name)?;
        }
        root.mkdir(&self.name, 0o777)?;
        // The two programs may have different users.
        root.chmod(&self.name, 0o777)?;
        root.symlink(&self.name, NEXT_LINK)
    }

    /// Whether a program has said something.
    pub fn has(&self, mark: Marker) -> bool {
        let file = match mark {
            Marker::Ready => "ready",
            Marker::Done => "done",
        };
        Root::open(&self.slot).is_ok_and(|root| root.exists(self.name.join(file)))
    }

    /// Notes that the old program is asked. Returns whether this is the first time.
    pub fn mark_asked(&self) -> Result<bool, RootError> {
        match Root::open(&self.slot)?.create_new(self.name.join(ASKED_FILE), 0o644) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
            made => made.map(|_| true),
        }
    }

    /// `None` while the hand-over goes on.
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

    /// Leaves the state with the old program, unless there is an outcome already. Returns the one that counts.
    pub fn give_up(&self) -> Outcome {
        // If this fails, somebody was faster, or the folder is gone or full. The link says which.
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

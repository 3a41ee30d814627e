//! Deferred deletion. Discarded directories are renamed immediately and deleted by a low-priority thread.
//!
//! Anything left in the trash after a crash is deleted at the next startup.

use parking_lot::Mutex;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};

use gantry_linux::scheduling::set_nice;

use crate::content::{ContentError, io_error, random_name};

/// A trash directory and the thread that empties it.
#[derive(Debug)]
pub struct Trash {
    dir: PathBuf,
    wake: Mutex<Sender<TrashRequest>>,
}

/// A request to the deletion thread.
#[derive(Debug)]
enum TrashRequest {
    Delete(PathBuf),
    /// Signal once all earlier requests are complete.
    Notify(Sender<()>),
}

impl Trash {
    /// Opens the trash in `dir` and starts deleting its contents.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be created or listed, or the thread cannot be started.
    pub fn open(dir: PathBuf) -> Result<Trash, ContentError> {
        fs::create_dir_all(&dir).map_err(io_error("create directory", &dir))?;
        let (wake, orders) = channel();
        for entry in fs::read_dir(&dir).map_err(io_error("list", &dir))? {
            let path = entry.map_err(io_error("list", &dir))?.path();
            // The receiver is still alive, so sending cannot fail.
            let _ = wake.send(TrashRequest::Delete(path));
        }
        let spawned =
            std::thread::Builder::new().name("image-trash".to_owned()).spawn(move || empty(&orders));
        spawned.map_err(io_error("start the thread that empties", &dir))?;
        Ok(Trash { dir, wake: Mutex::new(wake) })
    }

    /// Moves a file or directory to the trash if it exists.
    ///
    /// # Errors
    ///
    /// Fails if the rename fails, for example because `path` is on another file system.
    pub fn discard(&self, path: &Path) -> Result<(), ContentError> {
        let target = self.dir.join(random_name());
        match fs::rename(path, &target) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            other => other.map_err(io_error("move to the trash", path))?,
        }
        self.submit(TrashRequest::Delete(target));
        Ok(())
    }

    /// Blocks until everything discarded so far has been deleted.
    pub fn await_empty(&self) {
        let (tell, told) = channel();
        self.submit(TrashRequest::Notify(tell));
        let _ = told.recv();
    }

    fn submit(&self, order: TrashRequest) {
        let wake = self.wake.lock();
        // If the thread has exited, the trash is emptied at the next startup.
        let _ = wake.send(order);
    }
}

/// Nice value of the deletion thread. It leaves the thread about 10% of a fully loaded CPU.
const NICE: i32 = 10;

fn empty(orders: &Receiver<TrashRequest>) {
    // Best effort: on failure the thread keeps its normal priority.
    let _ = set_nice(NICE);
    for order in orders {
        match order {
            TrashRequest::Notify(waiting) => drop(waiting.send(())),
            TrashRequest::Delete(path) => {
                if let Err(error) = delete(&path) {
                    tracing::warn!(%error, path = %path.display(), "failed to delete an entry in the image store's trash directory; will retry at the next startup");
                }
            }
        }
    }
}

fn delete(path: &Path) -> io::Result<()> {
    let parent = fs::File::open(path.parent().unwrap_or(Path::new("/")))?;
    gantry_linux::root::remove_tree_at(parent.as_fd(), path.file_name().unwrap_or(OsStr::new("")))
}

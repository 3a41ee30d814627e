//! The trash receives folders that nobody needs any more. They are renamed now, and slowly deleted later on a
//! thread of their own.
//!
//! If a process dies, the next one deletes what is left in its trash.

use parking_lot::Mutex;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};

use gantry_linux::scheduling::{SchedulerAttributes, set_scheduler};

use crate::content::{ContentError, io_error, random_name};

/// A folder of things to delete, and the thread that does it.
#[derive(Debug)]
pub struct Trash {
    dir: PathBuf,
    wake: Mutex<Sender<TrashRequest>>,
}

/// What the thread is told.
#[derive(Debug)]
enum TrashRequest {
    Delete(PathBuf),
    /// Answer when the earlier orders are done.
    Notify(Sender<()>),
}

impl Trash {
    /// Opens the trash in `dir`, and begins to delete its content.
    pub fn open(dir: PathBuf) -> Result<Trash, ContentError> {
        fs::create_dir_all(&dir).map_err(io_error("create folder", &dir))?;
        let (wake, orders) = channel();
        for entry in fs::read_dir(&dir).map_err(io_error("list", &dir))? {
            let path = entry.map_err(io_error("list", &dir))?.path();
            // The receiver is still here, so sending cannot fail.
            let _ = wake.send(TrashRequest::Delete(path));
        }
        let spawned =
            std::thread::Builder::new().name("image-trash".to_owned()).spawn(move || empty(&orders));
        spawned.map_err(io_error("start the thread that empties", &dir))?;
        Ok(Trash { dir, wake: Mutex::new(wake) })
    }

    /// Moves a file or folder into the trash, if it exists.
    pub fn discard(&self, path: &Path) -> Result<(), ContentError> {
        let target = self.dir.join(random_name());
        match fs::rename(path, &target) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            other => other.map_err(io_error("move to the trash", path))?,
        }
        self.submit(TrashRequest::Delete(target));
        Ok(())
    }

    /// Waits until all that was discarded so far is deleted.
    pub fn await_empty(&self) {
        let (tell, told) = channel();
        self.submit(TrashRequest::Notify(tell));
        let _ = told.recv();
    }

    fn submit(&self, order: TrashRequest) {
        let wake = self.wake.lock();
        // Without the thread, the trash stays for the next start.
        let _ = wake.send(order);
    }
}

/// Everybody else comes first. With this nice value the thread still gets a tenth of a busy processor.
const NICE: i32 = 10;

fn empty(orders: &Receiver<TrashRequest>) {
    // Without the right to change it, the thread works as before.
    let _ = set_scheduler(SchedulerAttributes { nice: NICE, ..SchedulerAttributes::default() });
    for order in orders {
        match order {
            TrashRequest::Notify(waiting) => drop(waiting.send(())),
            TrashRequest::Delete(path) => {
                if let Err(error) = delete(&path) {
                    tracing::warn!(%error, path = %path.display(), "stays in the trash until the next start");
                }
            }
        }
    }
}

fn delete(path: &Path) -> io::Result<()> {
    let parent = fs::File::open(path.parent().unwrap_or(Path::new("/")))?;
    gantry_linux::root::remove_tree_at(parent.as_fd(), path.file_name().unwrap_or(OsStr::new("")))
}

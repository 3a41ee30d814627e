//! A crew links and copies files on all processors, because the kernel takes much longer for a small file than we take to ask for it.

use super::attributes::{Attributes, NEW_FILE, Owner};
use super::tree::xattrs;
use parking_lot::Mutex;
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;

/// So many files are brought in one go.
const BATCH_SIZE: usize = 256;
/// So many jobs wait for a thread. Each has two folders open.
const QUEUE_DEPTH: usize = 32;
/// Smaller files are read and written at once.
const SMALL_FILE_SIZE: usize = 64 * 1024;

/// How a file gets into another folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyMethod {
    /// As another name of the same file, if that is possible.
    Link,
    /// As a copy, perhaps with another owner.
    Copy(Option<Owner>),
}

/// Files that are to be brought from one folder into another.
struct Job {
    how: CopyMethod,
    from: Arc<OwnedFd>,
    to: Arc<OwnedFd>,
    /// The other folder's path, for messages.
    path: PathBuf,
    names: Vec<OsString>,
}

/// What went wrong, and with which file.
type Failure = (PathBuf, io::Error);

/// Threads that bring files. Dropping this waits for them, so that nobody writes to the folders any more.
#[derive(Default)]
pub(crate) struct CopyPool {
    jobs: Option<SyncSender<Job>>,
    threads: Vec<JoinHandle<Result<(), Failure>>>,
    next: Option<Job>,
}

impl CopyPool {
    /// Brings a file into a new folder, in which nothing else has its name. It is there only after [`CopyPool::done`].
    pub fn submit(
        &mut self,
        how: CopyMethod,
        from: &Arc<OwnedFd>,
        (to, path): (&Arc<OwnedFd>, &Path),
        name: &OsStr,
    ) {
        let fits = |job: &Job| {
            job.names.len() < BATCH_SIZE
                && job.how == how
                && Arc::ptr_eq(&job.from, from)
                && Arc::ptr_eq(&job.to, to)
        };
        if !self.next.as_ref().is_some_and(fits) {
            self.begin();
            let (from, to) = (Arc::clone(from), Arc::clone(to));
            self.next = Some(Job { how, from, to, path: path.to_owned(), names: Vec::new() });
        }
        if let Some(job) = &mut self.next {
            job.names.push(name.to_owned());
        }
    }

    /// Whether files are on their way.
    pub fn is_busy(&self) -> bool {
        self.next.is_some() || self.jobs.is_some()
    }

    fn begin(&mut self) {
        let Some(job) = self.next.take() else { return };
        let jobs = self.jobs.get_or_insert_with(|| {
            let (jobs, waiting) = sync_channel(QUEUE_DEPTH);
            let waiting = Arc::new(Mutex::new(waiting));
            let count = std::thread::available_parallelism().map_or(1, usize::from);
            let start = |_| {
                let waiting = Arc::clone(&waiting);
                std::thread::spawn(move || work(&waiting))
            };
            self.threads = (0..count).map(start).collect();
            jobs
        });
        // Threads that have failed take no more jobs; `done` tells why.
        let _ = jobs.send(job);
    }

    /// Waits for all files.
    pub fn done(&mut self) -> Result<(), Failure> {
        self.begin();
        self.jobs = None;
        let mut done = Ok(());
        for thread in self.threads.drain(..) {
            done = done.and(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        done
    }
}

impl Drop for CopyPool {
    fn drop(&mut self) {
        self.next = None;
        // After an error of somebody else, nobody needs the files.
        let _ = self.done();
    }
}

fn work(waiting: &Mutex<Receiver<Job>>) -> Result<(), Failure> {
    let mut buffer = Vec::new();
    loop {
        let job = waiting.lock().recv();
        let Ok(Job { how, from, to, path, names }) = job else { return Ok(()) };
        for name in names {
            let brought = match how {
                CopyMethod::Link => link_or_copy(from.as_fd(), to.as_fd(), &name),
                CopyMethod::Copy(owner) => copy(from.as_fd(), to.as_fd(), &name, owner, &mut buffer),
            };
            brought.map_err(|error| (path.join(&name), error))?;
        }
    }
}

/// Gives a file of one folder the same name in another one. It is a copy if there can be no link: on another file system, or if the
/// file has too many names already.
pub(crate) fn link_or_copy(from: BorrowedFd<'_>, to: BorrowedFd<'_>, name: &OsStr) -> io::Result<()> {
    match rustix::fs::linkat(from, name, to, name, AtFlags::empty()) {
        Err(Errno::XDEV | Errno::MLINK | Errno::PERM) => copy(from, to, name, None, &mut Vec::new()),
        other => Ok(other?),
    }
}

fn copy(
    from: BorrowedFd<'_>,
    to: BorrowedFd<'_>,
    name: &OsStr,
    owner: Option<Owner>,
    buffer: &mut Vec<u8>,
) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let mut source = match rustix::fs::openat(from, name, flags, Mode::empty()) {
        // Files of the host get another owner. People work there, and this one has gone.
        Err(Errno::NOENT) if owner.is_some() => return Ok(()),
        other => File::from(other?),
    };
    let stat = rustix::fs::fstat(&source)?;
    let mut attributes = Attributes { xattrs: xattrs(source.as_fd())?, ..Attributes::from_stat(&stat) };
    attributes.owner = owner.or(attributes.owner);
    let mut target = File::from(rustix::fs::openat(to, name, NEW_FILE, Mode::RUSR)?);
    if usize::try_from(stat.st_size).is_ok_and(|size| size < SMALL_FILE_SIZE) {
        buffer.clear();
        source.read_to_end(buffer)?;
        target.write_all(buffer)?;
    } else {
        // The kernel copies, and shares the blocks if the file system can.
        io::copy(&mut source, &mut target)?;
    }
    attributes.apply(&target)
}

//! A thread pool that hard links and copies files on all CPUs. For small files, time spent in the kernel
//! dominates.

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

/// Maximum number of files per job.
const BATCH_SIZE: usize = 256;
/// Maximum number of queued jobs. Each holds two directories open.
const QUEUE_DEPTH: usize = 32;
/// Files below this size in bytes are copied through a buffer.
const SMALL_FILE_SIZE: usize = 64 * 1024;

/// How a file is transferred.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyMethod {
    /// Hard link, falling back to a copy.
    Link,
    /// Copy, optionally with a new owner.
    Copy(Option<Owner>),
}

/// A batch of files to transfer between two directories.
struct Job {
    how: CopyMethod,
    from: Arc<OwnedFd>,
    to: Arc<OwnedFd>,
    /// Destination path, for error messages.
    path: PathBuf,
    names: Vec<OsString>,
}

/// The path that failed, and its error.
type Failure = (PathBuf, io::Error);

/// A pool of threads that copy files. Dropping the pool waits for the threads to exit, so no file is written
/// after the drop.
#[derive(Default)]
pub(crate) struct CopyPool {
    jobs: Option<SyncSender<Job>>,
    threads: Vec<JoinHandle<Result<(), Failure>>>,
    next: Option<Job>,
}

impl CopyPool {
    /// Queues a file for transfer. `name` must not exist in the destination. Call [`CopyPool::done`] to wait
    /// for completion.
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

    /// Returns whether transfers may still be pending.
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
        // Sending fails only if all workers have failed, which `done` reports.
        let _ = jobs.send(job);
    }

    /// Waits for all transfers and returns the first failure.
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
        // Work remains only if the copy has already failed, so the result is irrelevant.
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

/// Creates a hard link in directory `to` for the file `name` in directory `from`. If linking is not possible,
/// copies the file instead. This happens, for example, when the directories are on different file systems or
/// the file has the maximum number of links.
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
        // `owner` is set only for host files, which users may delete during the build.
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
        // Copies in the kernel, using reflinks where the file system supports them.
        io::copy(&mut source, &mut target)?;
    }
    attributes.apply(&target)
}

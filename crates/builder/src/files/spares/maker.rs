//! The maker is the thread that makes spares. Everybody else comes first.

use super::notes::Note;
use super::{Room, Stock};
use crate::files::attributes::{Attributes, open_folder};
use crate::files::index::{Index, Kind};
use crate::files::tree::{DEEPEST, xattrs};
use gantry_images::pack::Face;
use gantry_linux::scheduling::{SchedulerAttributes, set_scheduler};
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags};
use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufWriter, Read};
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;

/// With this nice value the thread still gets a tenth of a busy processor, so nobody waits long for its end.
const NICE: i32 = 10;
/// The content of a larger file is not noted: its digest takes longer than to open it.
const SMALL: usize = 8 << 10;
/// No content is noted beyond so many bytes. A `COPY` has them in memory.
const MOST: u64 = 32 << 20;

/// A thread that makes spares. Dropping this ends it, and removes what it has made.
#[derive(Debug)]
pub(super) struct Maker {
    /// The thread goes on as long as this exists.
    order: Arc<()>,
    thread: JoinHandle<io::Result<Stock>>,
}

impl Maker {
    /// Begins with the context in `files`.
    pub fn start(files: PathBuf, index: Arc<Index>, room: Box<dyn Room>) -> io::Result<Maker> {
        let order = Arc::new(());
        let seen = Arc::downgrade(&order);
        let thread = std::thread::Builder::new().name("build-spares".to_owned());
        let thread = thread.spawn(move || make(&files, &index, room, seen))?;
        Ok(Maker { order, thread })
    }

    pub fn is_done(&self) -> bool {
        self.thread.is_finished()
    }

    /// Ends the work after the file that is in hand, and gives what is made.
    pub fn stop(self) -> Option<Stock> {
        drop(self.order);
        self.thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).inspect_err(log).ok()
    }
}

/// Builds go on without spares.
pub(super) fn log(error: &io::Error) {
    tracing::debug!(%error, "a context lacks spares of its folders");
}

fn make(context: &Path, index: &Index, room: Box<dyn Room>, order: Weak<()>) -> io::Result<Stock> {
    // Without the right to change it, the thread works as before.
    let _ = set_scheduler(SchedulerAttributes { nice: NICE, ..SchedulerAttributes::default() });
    let from = open_folder(CWD, context.as_os_str())?;
    let files = open_folder(CWD, room.folder().join("files").as_os_str())?;
    let notes = BufWriter::new(File::create_new(room.folder().join("notes"))?);
    let mut work = Work { index, order, notes, noted: 0, whole: HashMap::new(), buffer: Vec::new() };
    // After an error, the room goes: the disk may be full, and builds need it.
    work.fill(from.as_fd(), files.as_fd(), 0..index.len(), 0)?;
    Ok(Stock { files, notes: work.notes.into_inner()?, whole: work.whole, stale: 0, _room: room })
}

struct Work<'a> {
    index: &'a Index,
    order: Weak<()>,
    notes: BufWriter<File>,
    /// Bytes of the notes.
    noted: u64,
    whole: HashMap<usize, Range<u64>>,
    buffer: Vec<u8>,
}

impl Work<'_> {
    /// Brings the entries of one folder. Tells whether all are there.
    fn fill(
        &mut self,
        from: BorrowedFd<'_>,
        to: BorrowedFd<'_>,
        mut numbers: Range<usize>,
        depth: usize,
    ) -> io::Result<bool> {
        let (index, mut is_whole) = (self.index, true);
        while let Some(number) = numbers.next() {
            let Some(record) = index.get(number) else { break };
            if self.order.strong_count() == 0 || depth == DEEPEST {
                return Ok(false);
            }
            is_whole &= match record.kind {
                Kind::Folder => {
                    numbers.start += index.count_below(number);
                    self.folder((from, to), record.name(), number..numbers.start, depth)?
                }
                // The context's own folder is never moved.
                Kind::Other | Kind::HardLink if depth > 0 => self.file(from, to, record.name())?,
                _ => true,
            };
        }
        Ok(is_whole)
    }

    /// Makes a folder as a `COPY` does. `numbers` are its own and those of all that is in it.
    fn folder(
        &mut self,
        (from, to): (BorrowedFd<'_>, BorrowedFd<'_>),
        name: &OsStr,
        numbers: Range<usize>,
        depth: usize,
    ) -> io::Result<bool> {
        rustix::fs::mkdirat(to, name, Mode::RWXU)?;
        let (from, to, first_note) = (open_folder(from, name)?, open_folder(to, name)?, self.noted);
        let is_whole = self.fill(from.as_fd(), to.as_fd(), numbers.start + 1..numbers.end, depth + 1)?;
        if is_whole {
            let stat = rustix::fs::fstat(&from)?;
            Attributes { xattrs: xattrs(from.as_fd())?, ..Attributes::of(&stat) }.apply(&to)?;
            self.whole.insert(numbers.start, first_note..self.noted);
        }
        Ok(is_whole)
    }

    /// Links something that is no folder. Devices and fifos are left to the `COPY`, which has rules for them.
    fn file(&mut self, from: BorrowedFd<'_>, to: BorrowedFd<'_>, name: &OsStr) -> io::Result<bool> {
        let stat = rustix::fs::statat(from, name, AtFlags::SYMLINK_NOFOLLOW)?;
        let kind = FileType::from_raw_mode(stat.st_mode);
        if !matches!(kind, FileType::RegularFile | FileType::Symlink) {
            return Ok(false);
        }
        rustix::fs::linkat(from, name, to, name, AtFlags::empty())?;
        if kind == FileType::RegularFile {
            let size = usize::try_from(stat.st_size).unwrap_or(usize::MAX);
            let is_read = size <= SMALL && self.noted < MOST && self.read(from, name, size)?;
            let face = Face {
                mode: stat.st_mode & 0o7777,
                uid: stat.st_uid,
                gid: stat.st_gid,
                modified: stat.st_mtime,
            };
            let note = Note { inode: stat.st_ino, whole: is_read.then_some((face, &self.buffer)) };
            self.noted += note.write(&mut self.notes)?;
        }
        Ok(true)
    }

    /// Reads a file into the buffer, unless it has extended attributes.
    fn read(&mut self, folder: BorrowedFd<'_>, name: &OsStr, size: usize) -> io::Result<bool> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NOATIME | OFlags::CLOEXEC;
        let mut file = File::from(rustix::fs::openat(folder, name, flags, Mode::empty())?);
        self.buffer.resize(size, 0);
        file.read_exact(&mut self.buffer)?;
        Ok(xattrs(file.as_fd())?.is_empty())
    }
}

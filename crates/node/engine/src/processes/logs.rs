//! Reads json-file logs, including rotated files. Supports the `tail` and `follow` options.
//!
//! The monitor may rename or remove a log file at any time, so a reader opens all existing files before it
//! starts reading. If the reader follows the log, the monitor sends each new file to the reader as an open
//! file descriptor (see `gantry_runtime::monitor::followers`).

pub(crate) mod compression;
mod feed;
mod file;
mod record;
pub(crate) mod retention;
pub(crate) mod search;

use crate::context::blocking;
use crate::error::{Error, Result, io};
use crate::request::{LogLine, LogOptions, StdStream};
use feed::Feed;
use file::{CHUNK_SIZE, LogFile, Tail};
use gantry_runtime::monitor::rotation::{Form, name};
use jiff::Timestamp;
use rustix::fs::inotify;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{Read, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::unix::pipe;
use tokio::sync::mpsc;

/// Maximum number of attempts to list the log files. Listing is retried if the log is rotated in the
/// meantime.
const MAX_LIST_ATTEMPTS: usize = 100;
/// Maximum size of a valid log record in bytes. No valid record exceeds this size, because the monitor splits
/// lines at 16 KiB and JSON escaping makes a line at most six times longer.
const MAX_LINE_BYTES: usize = 1 << 20;

/// Location and rotation settings of a container's log.
#[derive(Debug, Clone)]
pub(crate) struct Log {
    /// The newest file; older ones are `path.1`, `path.2.gz` and so on.
    pub path: PathBuf,
    /// Maximum number of files, including the current one.
    pub max_file: u32,
    /// Run directory of the monitor that writes the log. Set only when following.
    pub monitor: Option<PathBuf>,
}

impl Log {
    /// Opens a consistent snapshot of the log files, oldest first.
    fn files(&self) -> Result<Vec<LogFile>> {
        for _ in 0..MAX_LIST_ATTEMPTS {
            let found = self.scan()?;
            let present = self.path.metadata().map(|data| (data.dev(), data.ino())).ok();
            // If the current file still has the inode that we opened, no rotation happened during the scan.
            if present == found.last().map(|newest| newest.id) {
                return Ok(found);
            }
            std::thread::yield_now();
        }
        self.scan()
    }

    /// Opens all log files and returns them, oldest first.
    ///
    /// The scan goes from the newest file (number 0) to the oldest. A concurrent rotation only increases a
    /// file's number, so the scan cannot miss a file. The scan may find the same file twice, and then skips
    /// the duplicate. The scan continues past missing numbers, because the numbering may have temporary gaps.
    fn scan(&self) -> Result<Vec<LogFile>> {
        let mut found: Vec<LogFile> = Vec::new();
        for number in 0..=self.max_file {
            if let Some(opened) = self.numbered(number)?
                && !found.iter().any(|other| other.is(&opened))
            {
                found.push(opened);
            }
        }
        found.reverse();
        Ok(found)
    }

    /// Opens the log file with the given rotation number. Tries the uncompressed file first and the
    /// compressed file second. This order cannot miss a file that is being compressed, because the
    /// uncompressed file is removed only after the compressed file exists.
    fn numbered(&self, number: u32) -> Result<Option<LogFile>> {
        for form in [Form::Plain, Form::Packed] {
            let path = name(&self.path, number, form);
            match File::open(&path).and_then(|file| LogFile::new(file, form)) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                opened => return opened.map(Some).map_err(io("open log", path)),
            }
        }
        Ok(None)
    }

    /// Opens the log for reading. If `tail` is set, reading starts that many lines before `until` or the end.
    /// Otherwise it starts at the oldest record.
    pub async fn open(&self, options: &LogOptions) -> Result<Reader> {
        // Subscribe to the feed first. Any file that it does not deliver already exists and can be opened by
        // name.
        let feed = match &self.monitor {
            Some(monitor) => Feed::join(monitor).await,
            None => None,
        };
        let (log, tail, follow) = (self.clone(), Tail::new(options), options.follow);
        blocking("opening a log", move || Reader::open(log, feed, tail, follow)).await
    }
}

/// Reads records sequentially across log files.
#[derive(Debug)]
pub(crate) struct Reader {
    log: Log,
    file: Option<LogFile>,
    /// Files to read after the current one, in order.
    next: VecDeque<LogFile>,
    /// Delivers the log files that the monitor creates after this reader was opened.
    feed: Option<Feed>,
    /// If the reader is not following the log, the offset in the newest file at which reading stops. Without
    /// this limit, the reader might never reach the end of a fast-growing log.
    end: Option<u64>,
    /// Incomplete last line, buffered until its newline is read.
    rest: Vec<u8>,
}

impl Reader {
    fn open(log: Log, feed: Option<(Feed, LogFile)>, tail: Option<Tail>, follow: bool) -> Result<Reader> {
        let mut files = log.files()?;
        let feed = feed.map(|(feed, first)| {
            // The feed will redeliver files newer than its first. If that one has been rotated away, so have
            // all older ones.
            let older = files.iter().position(|file| file.is(&first)).unwrap_or(0);
            files.truncate(older);
            files.push(first);
            feed
        });
        let end = match files.last() {
            Some(last) if !follow && last.form == Form::Plain => {
                Some(last.length().map_err(io("stat log", &log.path))?)
            }
            _ => None,
        };
        if let Some(tail) = tail {
            let first = tail_start(&mut files, tail).map_err(io("read log", &log.path))?;
            files.drain(..first);
        }
        let mut next = VecDeque::from(files);
        Ok(Reader { log, file: next.pop_front(), next, feed, end, rest: Vec::new() })
    }

    /// Returns the next complete lines, or an empty list at the current end of the log.
    fn lines(&mut self) -> Result<Vec<LogLine>> {
        loop {
            let records = self.records()?;
            let lines = record::parse_all(&records);
            if records.is_empty() || !lines.is_empty() {
                return Ok(lines);
            }
        }
    }

    /// Returns the next complete records unparsed, or nothing at the current end of the log.
    fn records(&mut self) -> Result<Vec<u8>> {
        loop {
            // EOF is final only if a newer file already existed before this read.
            let last = self.next.is_empty();
            if self.read().map_err(io("read log", &self.log.path))? == 0 {
                if last {
                    return Ok(Vec::new());
                }
                self.next_file();
            } else if let Some(end) = memchr::memrchr(b'\n', &self.rest) {
                let incomplete = self.rest.split_off(end + 1);
                return Ok(std::mem::replace(&mut self.rest, incomplete));
            } else if self.rest.len() > MAX_LINE_BYTES {
                self.rest.clear();
            }
        }
    }

    /// Reads one chunk from the current file.
    fn read(&mut self) -> std::io::Result<usize> {
        let Some(present) = &mut self.file else { return Ok(0) };
        let mut most = CHUNK_SIZE;
        if let (true, Some(end)) = (self.next.is_empty(), self.end) {
            let left = end.saturating_sub(present.file.stream_position()?);
            most = most.min(usize::try_from(left).unwrap_or(CHUNK_SIZE));
        }
        let (old, mut buffer) = (self.rest.len(), vec![0; self.rest.len() + most]);
        buffer[..old].copy_from_slice(&self.rest);
        let got = present.read(&mut buffer[old..])?;
        buffer.truncate(old + got);
        self.rest = buffer;
        Ok(got)
    }

    fn next_file(&mut self) {
        if let (Some(feed), Some(done)) = (&self.feed, &self.file) {
            feed.left(done);
        }
        self.file = self.next.pop_front();
        self.rest.clear();
    }

    /// Waits for more data at the end of the log. Returns false if the log is complete.
    async fn more(&mut self, watch: &Watch) -> Result<bool> {
        if let Some(feed) = &mut self.feed {
            tokio::select! {
                next = feed.next() => match next? {
                    Some(file) => self.append(file),
                    None => return Ok(false),
                },
                () = watch.changed() => {}
            }
        } else {
            watch.changed().await;
            self.look_for_successors()?;
        }
        self.look_for_cut()?;
        Ok(true)
    }

    /// Fetches remaining files after the process has exited. Returns true if any were found.
    async fn remainder(&mut self) -> Result<bool> {
        let Some(feed) = &mut self.feed else { return self.look_for_successors() };
        let Some(file) = feed.next().await? else { return Ok(false) };
        self.append(file);
        Ok(true)
    }

    /// Adds a log file to the files to read, unless the file is the same as the previous file. The monitor
    /// sends the same file again if it reopens the log after an error.
    fn append(&mut self, file: LogFile) {
        if self.next.back().or(self.file.as_ref()).is_none_or(|last| last.id != file.id) {
            self.next.push_back(file);
        }
    }

    /// Finds newer files by name, for a reader that has no feed from a monitor.
    fn look_for_successors(&mut self) -> Result<bool> {
        let mut files = self.log.files()?;
        if let Some(present) = &self.file
            && let Some(index) = files.iter().position(|file| file.is(present))
        {
            files.drain(..=index);
        }
        self.next.extend(files);
        Ok(!self.next.is_empty())
    }

    /// Rewinds the current file if it was truncated, for example by logrotate's `copytruncate`.
    fn look_for_cut(&mut self) -> Result<()> {
        let Some(present) = self.file.as_mut().filter(|file| file.form == Form::Plain) else { return Ok(()) };
        let cut = present.length().and_then(|length| {
            let cut = length < present.file.stream_position()?;
            if cut {
                present.file.rewind()?;
            }
            Ok(cut)
        });
        if cut.map_err(io("read log", &self.log.path))? {
            self.rest.clear();
        }
        Ok(())
    }
}

/// Seeks to the start of `tail` and returns the index of the first file to read.
fn tail_start(all: &mut [LogFile], mut tail: Tail) -> std::io::Result<usize> {
    for (index, opened) in all.iter_mut().enumerate().rev() {
        if opened.seek_tail(&mut tail)? {
            return Ok(index);
        }
    }
    Ok(0)
}

/// Watches the log directory for writes.
enum Watch {
    /// An inotify file descriptor, which Tokio can treat as the read end of a pipe.
    Kernel(pipe::Receiver),
    /// Polling fallback for when no inotify instance is available.
    Clock,
}

impl Watch {
    fn new(path: &Path) -> Watch {
        let dir = path.parent().unwrap_or(Path::new("/"));
        let flags = inotify::CreateFlags::NONBLOCK | inotify::CreateFlags::CLOEXEC;
        let events =
            inotify::WatchFlags::MODIFY | inotify::WatchFlags::CREATE | inotify::WatchFlags::MOVED_TO;
        let kernel = inotify::init(flags)
            .and_then(|fd| inotify::add_watch(&fd, dir, events).map(|_| fd))
            .ok()
            .and_then(|fd| pipe::Receiver::from_owned_fd_unchecked(fd).ok());
        kernel.map_or(Watch::Clock, Watch::Kernel)
    }

    async fn changed(&self) {
        match self {
            Watch::Clock => tokio::time::sleep(Duration::from_millis(200)).await,
            Watch::Kernel(fd) => {
                if fd.readable().await.is_err() {
                    return;
                }
                let mut buffer = [0u8; 4096];
                while fd.try_read(&mut buffer).is_ok_and(|n| n > 0) {}
            }
        }
    }
}

/// The reason to stop following a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EndReason {
    /// The process exited.
    Over,
    /// The engine is shutting down while the container keeps running.
    Closing,
}

/// Streams a log in batches. With `follow`, continues until `ended` resolves and the log is drained.
pub(crate) fn stream(
    options: LogOptions,
    ended: impl Future<Output = EndReason> + Send + 'static,
    reader: impl Future<Output = Result<Reader>> + Send + 'static,
) -> mpsc::Receiver<Vec<Result<LogLine>>> {
    // Each batch holds a single read, which bounds the memory used for a stalled client.
    let (sender, receiver) = mpsc::channel(1);
    gantry_task::spawn(async move {
        let pumped = async { pump(reader.await?, &options, ended, &sender).await };
        if let Err(error) = pumped.await {
            let _ = sender.send(vec![Err(error)]).await;
        }
    });
    receiver
}

async fn pump(
    mut reader: Reader,
    options: &LogOptions,
    ended: impl Future<Output = EndReason> + Send,
    sender: &mpsc::Sender<Vec<Result<LogLine>>>,
) -> Result<()> {
    // Start watching before the first read so that no write is missed.
    let watch = options.follow.then(|| Watch::new(&reader.log.path));
    tokio::pin!(ended);
    let mut over = false;
    loop {
        // Skipping ahead to `since` can run for a long time without awaiting, so yield periodically.
        tokio::task::coop::consume_budget().await;
        let lines = reader.lines()?;
        if lines.is_empty() {
            let Some(watch) = &watch else { return Ok(()) };
            if over {
                if reader.remainder().await? {
                    continue;
                }
                return Ok(());
            }
            tokio::select! {
                more = reader.more(watch) => over = !more?,
                end = &mut ended => match end {
                    EndReason::Over => over = true,
                    EndReason::Closing => return Err(Error::Incomplete("the daemon is shutting down while the container is still running")),
                },
                () = until_deadline(options.until) => return Ok(()),
                () = sender.closed() => return Ok(()),
            }
            continue;
        }
        let last = options.until.is_some_and(|until| lines.iter().any(|line| line.time > until));
        let batch: Vec<_> = lines.into_iter().filter(|line| wanted(options, line)).map(Ok).collect();
        if (!batch.is_empty() && sender.send(batch).await.is_err()) || last {
            return Ok(());
        }
    }
}

pub(super) fn wanted(options: &LogOptions, line: &LogLine) -> bool {
    let channel = match line.stream {
        StdStream::Stdout => options.stdout,
        StdStream::Stderr => options.stderr,
    };
    channel
        && options.since.is_none_or(|since| line.time >= since)
        && options.until.is_none_or(|until| line.time <= until)
}

pub(super) async fn until_deadline(until: Option<Timestamp>) {
    match until {
        None => std::future::pending().await,
        Some(until) => {
            let left = until.duration_since(Timestamp::now());
            tokio::time::sleep(Duration::try_from(left).unwrap_or_default()).await;
        }
    }
}

#[cfg(test)]
mod tests;

//! The access log, in Combined Log Format with the host, service and duration appended.
//!
//! A background thread writes the log. If the disk cannot keep up, lines are dropped rather than delaying
//! requests.

use crate::client::Client;
use http::header::{HOST, REFERER, USER_AGENT};
use http::request::Parts;
use jiff::ZonedDateTime;
use parking_lot::Mutex;
use std::fmt::Write as _;
use std::fs::{File, OpenOptions};
use std::io::{BufWriter, Write};
use std::net::IpAddr;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

/// Maximum number of lines waiting to be written.
const MAX_QUEUED_LINES: usize = 10_000;
/// Interval between flushes and checks for log rotation.
const FLUSH_INTERVAL: Duration = Duration::from_millis(500);
/// Delay before retrying after the file could not be opened.
const REOPEN_BACKOFF: Duration = Duration::from_secs(10);

/// The access log.
#[derive(Debug)]
pub struct Log {
    is_on: AtomicBool,
    path: Arc<Mutex<Option<PathBuf>>>,
    lines: SyncSender<String>,
}

impl Default for Log {
    fn default() -> Self {
        let (lines, waiting) = sync_channel(MAX_QUEUED_LINES);
        let path = Arc::default();
        let place = Arc::clone(&path);
        std::thread::spawn(move || write(&waiting, &place));
        Self { is_on: AtomicBool::new(false), path, lines }
    }
}

impl Log {
    /// Sets the log file, or disables logging if `path` is `None`.
    pub fn follow(&self, path: Option<&Path>) {
        *self.path.lock() = path.map(Path::to_owned);
        self.is_on.store(path.is_some(), Ordering::Relaxed);
    }

    /// Starts a log entry for a request, or returns `None` if logging is disabled.
    pub fn line(&self, client: Client, head: &Parts) -> Option<Line> {
        if !self.is_on.load(Ordering::Relaxed) {
            return None;
        }
        let of = |name| head.headers.get(name).map_or("-".to_owned(), |value| escaped(value.as_bytes()));
        let host = head.uri.host().map_or_else(|| of(HOST), |host| escaped(host.as_bytes()));
        let asked = format!(
            "{} {} {:?}",
            head.method,
            head.uri.path_and_query().map_or("/", |p| p.as_str()),
            head.version
        );
        let begin = format!("[{}] \"{}\"", time(), escaped(asked.as_bytes()));
        let end = format!("\"{}\" \"{}\" {host}", of(REFERER), of(USER_AGENT));
        let (service, user, lines) = (String::new(), String::new(), self.lines.clone());
        let client = client.address.ip();
        Some(Line { client, user, begin, end, service, status: 499, sent: 0, begun: Instant::now(), lines })
    }
}

fn time() -> String {
    ZonedDateTime::now().strftime("%d/%b/%Y:%H:%M:%S %z").to_string()
}

/// An access log entry. It is written on drop, once the response has ended.
#[derive(Debug)]
pub struct Line {
    client: IpAddr,
    /// The authenticated user, or empty if there is none.
    pub user: String,
    begin: String,
    end: String,
    /// The name of the matched service, or empty if there is none.
    pub service: String,
    /// The response status, or 499 if the client disconnected first.
    pub status: u16,
    /// Number of response body bytes sent.
    pub sent: u64,
    begun: Instant,
    lines: SyncSender<String>,
}

impl Drop for Line {
    fn drop(&mut self) {
        let Self { client, user, begin, end, service, status, sent, begun, lines } = self;
        let service = if service.is_empty() { "-" } else { service };
        let user =
            if user.is_empty() { "-".to_owned() } else { escaped(user.as_bytes()).replace(' ', "\\x20") };
        let seconds = begun.elapsed().as_secs_f64();
        // Drop the line if the queue is full.
        let _ = lines
            .try_send(format!("{client} - {user} {begin} {status} {sent} {end} {service} {seconds:.3}\n"));
    }
}

/// Escapes client-supplied text so that it cannot break out of a field or line.
fn escaped(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len());
    for byte in bytes {
        match byte {
            b'"' | b'\\' | 0..=31 | 127.. => {
                // Writing to a string never fails.
                let _ = write!(out, "\\x{byte:02X}");
            }
            _ => out.push(char::from(*byte)),
        }
    }
    out
}

fn write(lines: &Receiver<String>, path: &Mutex<Option<PathBuf>>) {
    let mut open: Option<(PathBuf, BufWriter<File>)> = None;
    let (mut looked, mut failed) = (Instant::now(), None::<Instant>);
    loop {
        let line = match lines.recv_timeout(FLUSH_INTERVAL) {
            Ok(line) => Some(line),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        if line.is_none() || looked.elapsed() > FLUSH_INTERVAL {
            looked = Instant::now();
            if let Some((_, file)) = &mut open {
                report(file.flush());
            }
            open = open.filter(|(path, file)| is_there(path, file.get_ref()));
        }
        let wanted = path.lock().clone();
        if open.as_ref().map(|(path, _)| path) != wanted.as_ref() {
            open = None;
            if let Some(path) =
                wanted.filter(|_| failed.is_none_or(|failed| failed.elapsed() > REOPEN_BACKOFF))
            {
                open = begin(&path).map(|file| (path, BufWriter::new(file)));
                failed = open.is_none().then(Instant::now);
            }
        }
        if let (Some(line), Some((_, file))) = (line, &mut open) {
            report(file.write_all(line.as_bytes()));
        }
    }
}

fn report(written: std::io::Result<()>) {
    if let Err(error) = written {
        tracing::warn!(%error, "failed to write to the access log");
    }
}

fn is_there(path: &Path, file: &File) -> bool {
    let identity = |meta: std::fs::Metadata| (meta.dev(), meta.ino());
    let there = std::fs::metadata(path).ok().map(identity);
    there.is_some() && there == file.metadata().ok().map(identity)
}

fn begin(path: &Path) -> Option<File> {
    let file = OpenOptions::new().append(true).create(true).mode(0o640).open(path);
    file.map_err(|error| tracing::warn!(path = %path.display(), %error, "failed to open the access log")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::EntryPoint;
    use std::net::SocketAddr;

    #[test]
    fn clients_cannot_write_lines_of_their_own() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("access.log");
        let log = Log::default();
        let request = http::Request::get("/x?q=1")
            .header("host", "a.example")
            .header("user-agent", "evil\" 200\u{e9}".as_bytes());
        let (head, ()) = request.body(()).expect("a request").into_parts();
        let client =
            Client { address: SocketAddr::from(([192, 0, 2, 7], 5000)), entry_point: EntryPoint::Plain };
        assert!(log.line(client, &head).is_none(), "there is no log");
        log.follow(Some(&path));
        let mut line = log.line(client, &head).expect("a line");
        (line.status, line.sent, line.service, line.user) = (200, 5, "web".into(), "ann lee".into());
        drop(line);
        let begun = Instant::now();
        let text = loop {
            let text = std::fs::read_to_string(&path).unwrap_or_default();
            if !text.is_empty() || begun.elapsed() > Duration::from_secs(10) {
                break text;
            }
            std::thread::sleep(Duration::from_millis(20));
        };
        assert!(text.starts_with("192.0.2.7 - ann\\x20lee ["), "{text}");
        assert!(
            text.contains(
                "] \"GET /x?q=1 HTTP/1.1\" 200 5 \"-\" \"evil\\x22 200\\xC3\\xA9\" a.example web 0.0"
            ),
            "{text}"
        );
        assert_eq!(text.lines().count(), 1);
    }
}

//! The engine's side of the monitor protocol: spawning a monitor, sending commands and attaching to its
//! socket.

use crate::error::{Error, Result, io};
use crate::request::{Frame, ResultStream, StdStream};
use futures_util::future::BoxFuture;
use gantry_linux::process::with_descriptors;
use gantry_runtime::monitor::frame::{self, FrameKind, HEADER_LEN, Subscription};
use gantry_runtime::monitor::report::{CONFIGURED, START_COMMAND};
use gantry_runtime::monitor::{ATTACH_SOCKET, CONFIG_FILE, ExitStatus, MonitorConfig, Report};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, DuplexStream};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

/// How long to wait for a startup status report from a monitor. Well above the time that creating a container
/// normally takes.
const REPORT_TIMEOUT: Duration = Duration::from_secs(120);
/// Number of output frames that the engine buffers for a slow client. Each frame holds up to 16 KiB. When the
/// buffer is full, the engine stops reading from the monitor.
const CLIENT_BUFFER_FRAMES: usize = 8;
const INPUT_BUFFER: usize = 32 * 1024;

/// A newly spawned monitor that has not yet sent all its startup reports.
#[derive(Debug)]
pub(crate) struct SpawnedMonitor {
    id: String,
    dir: PathBuf,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
}

/// Spawns a monitor in the existing directory `dir`. The monitor initializes and then waits for its
/// configuration, so the engine can do other setup work in the meantime. If the returned handle is dropped
/// before the start command is sent, the monitor exits.
///
/// This function does not use `pre_exec`, so the process can be spawned with vfork. Unlike fork, vfork does
/// not get slower as the daemon uses more memory.
pub(crate) fn spawn(executable: &Path, id: &str, dir: &Path) -> Result<SpawnedMonitor> {
    spawn_with(executable, id, dir, &[])
}

/// A listening socket with its name.
pub(crate) type NamedSocket = (String, Arc<OwnedFd>);

/// Spawns a monitor that inherits `sockets`. If `sockets` is not empty, this uses fork instead of the cheaper
/// vfork.
pub(crate) fn spawn_with(
    executable: &Path,
    id: &str,
    dir: &Path,
    sockets: &[NamedSocket],
) -> Result<SpawnedMonitor> {
    let log_path = dir.join(LOG_FILE);
    let log = std::fs::File::create(&log_path).map_err(io("create", &log_path))?;
    let mut command = tokio::process::Command::new(executable);
    if !sockets.is_empty() {
        let (names, fds): (Vec<_>, Vec<_>) =
            sockets.iter().map(|(name, fd)| (name.as_str(), fd.as_fd())).unzip();
        command.env("LISTEN_FDNAMES", names.join(":"));
        with_descriptors(command.as_std_mut(), &fds).map_err(io("pass sockets to monitor", executable))?;
    }
    let mut child = command
        .arg0("gantry-runtime")
        .args(["monitor", "--early"])
        .arg(dir)
        // This socket is meant for the daemon. runc would pass it to the container and wait for a readiness
        // notification.
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(log)
        .spawn()
        .map_err(io("start monitor", executable))?;
    let missing =
        || Error::Monitor { id: id.to_owned(), reason: "stdin or stdout pipe is missing".to_owned() };
    let stdin = child.stdin.take().ok_or_else(missing)?;
    let stdout = child.stdout.take().ok_or_else(missing)?;
    reap(child);
    Ok(SpawnedMonitor { id: id.to_owned(), dir: dir.to_owned(), stdin, stdout: BufReader::new(stdout) })
}

/// File that receives the monitor's stderr.
const LOG_FILE: &str = "monitor.log";

/// Reaps the monitor in the background when it exits.
fn reap(mut child: Child) {
    gantry_task::spawn(async move {
        let _ = child.wait().await;
    });
}

impl SpawnedMonitor {
    /// Writes the monitor's configuration and notifies the monitor.
    pub async fn configure(&mut self, config: &MonitorConfig) -> Result<()> {
        let json = serde_json::to_vec(config).map_err(|source| Error::Document {
            operation: format!("write the monitor configuration of {}", self.id),
            source,
        })?;
        let file = self.dir.join(CONFIG_FILE);
        std::fs::write(&file, json).map_err(io("write", &file))?;
        self.send_command(CONFIGURED).await
    }

    /// Reads the next report.
    pub async fn report(&mut self) -> Result<Report> {
        let mut line = String::new();
        let read = tokio::time::timeout(REPORT_TIMEOUT, self.stdout.read_line(&mut line)).await;
        let failed = |reason: String| Error::Monitor { id: self.id.clone(), reason };
        match read {
            Err(_) => Err(failed(format!("no status report received within {}s", REPORT_TIMEOUT.as_secs()))),
            Ok(Err(error)) => Err(failed(format!("failed to read report: {error}"))),
            Ok(Ok(0)) => Err(failed(format!("exited without a report{}", self.log_tail()))),
            Ok(Ok(_)) => {
                Report::from_line(&line).map_err(|error| failed(format!("invalid report {line:?}: {error}")))
            }
        }
    }

    fn log_tail(&self) -> String {
        let text = std::fs::read_to_string(self.dir.join(LOG_FILE)).unwrap_or_default();
        match text.trim().lines().next_back() {
            Some(line) => format!(": {line}"),
            None => String::new(),
        }
    }

    /// Sends the command to start the created process.
    pub async fn send_start(&mut self) -> Result<()> {
        self.send_command(START_COMMAND).await
    }

    async fn send_command(&mut self, order: &str) -> Result<()> {
        let written = self.stdin.write_all(order.as_bytes()).await;
        written.map_err(|error| Error::Monitor {
            id: self.id.clone(),
            reason: format!("failed to send command {:?}: {error}{}", order.trim(), self.log_tail()),
        })
    }
}

/// Connects to a monitor and subscribes to the `wanted` streams.
pub(crate) async fn connect(dir: &Path, wanted: Subscription) -> std::io::Result<UnixStream> {
    let mut stream = UnixStream::connect(dir.join(ATTACH_SOCKET)).await?;
    stream.write_all(&frame::encode_subscribe(wanted)).await?;
    Ok(stream)
}

/// Makes a monitor reopen its log file, and waits until it has tried.
pub(crate) async fn reopen_log(dir: &Path) -> std::io::Result<()> {
    let mut stream = connect(dir, Subscription::REOPEN_LOG).await?;
    stream.read(&mut [0]).await.map(drop)
}

/// Sends a new terminal size.
pub(crate) async fn resize(dir: &Path, rows: u16, columns: u16) -> std::io::Result<()> {
    let mut stream = UnixStream::connect(dir.join(ATTACH_SOCKET)).await?;
    stream.write_all(&frame::encode_resize(rows, columns)).await?;
    // The monitor sends no response. Shutting down the write side ensures that the frame is delivered.
    stream.shutdown().await
}

/// Waits for the exit frame. Returns `None` if the connection is lost first.
pub(crate) async fn wait_exit(mut stream: UnixStream) -> Option<ExitStatus> {
    loop {
        let (kind, payload) = read_frame(&mut stream).await.ok()??;
        if kind == FrameKind::Exit {
            return serde_json::from_slice(&payload).ok();
        }
    }
}

async fn read_frame(
    stream: &mut (impl tokio::io::AsyncRead + Unpin),
) -> std::io::Result<Option<(FrameKind, Vec<u8>)>> {
    let mut head = [0; HEADER_LEN];
    match stream.read_exact(&mut head).await {
        Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => return Ok(None),
        other => other?,
    };
    let head = frame::decode_header(head)
        .map_err(|error| std::io::Error::new(std::io::ErrorKind::InvalidData, error))?;
    let mut payload = vec![0; head.len];
    stream.read_exact(&mut payload).await?;
    Ok(Some((head.kind, payload)))
}

/// The engine's end of a client's attach session. If the container is running, the engine connects the
/// session to the monitor immediately. If the container is not running, the engine connects the session when
/// the container starts.
pub(crate) struct Client {
    wanted: Subscription,
    output: mpsc::Sender<Result<Frame>>,
    input: Option<Input>,
}

/// Options for connecting a client to a process.
pub(crate) struct JoinOptions {
    /// Called after the detach keys were pressed.
    pub detached: Box<dyn FnOnce() + Send>,
    /// A future that resolves when the engine has recorded the process's exit. The client's output stream
    /// stays open until then, because clients ask for the exit code as soon as the stream ends.
    pub recorded: BoxFuture<'static, ()>,
    /// Whether the client attached before the process started. If such a client reads slowly, it may block
    /// the process's output indefinitely.
    pub own: bool,
}

struct Input {
    source: DuplexStream,
    /// Whether the end of input closes the process's stdin.
    close: bool,
    keys: Option<DetachKeys>,
}

/// Selects the streams of an attach session and how its input is handled.
pub(crate) struct ClientOptions {
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
    pub close_stdin: bool,
    /// Detach key sequence. Only set for TTYs.
    pub detach_keys: Option<Vec<u8>>,
}

/// The client's end of an attach session.
pub(crate) struct ClientStreams {
    pub input: Option<Box<dyn AsyncWrite + Send + Unpin>>,
    pub output: ResultStream<Frame>,
}

impl Client {
    /// Creates the engine's and the client's end of an attach session, connected by a bounded output buffer.
    pub fn new(options: ClientOptions) -> (Client, ClientStreams) {
        let (output, frames) = mpsc::channel(CLIENT_BUFFER_FRAMES);
        let (input, source) = if options.stdin {
            let (near, far) = tokio::io::duplex(INPUT_BUFFER);
            let keys = options.detach_keys.filter(|keys| !keys.is_empty()).map(DetachKeys::new);
            (Some(Box::new(near) as Box<_>), Some(Input { source: far, close: options.close_stdin, keys }))
        } else {
            (None, None)
        };
        let mut wanted = Subscription::EXIT;
        if options.stdout {
            wanted = wanted.with(Subscription::STDOUT);
        }
        if options.stderr {
            wanted = wanted.with(Subscription::STDERR);
        }
        let ends = ClientStreams { input, output: Box::pin(ReceiverStream::new(frames)) };
        (Client { wanted, output, input: source }, ends)
    }

    /// Connects the client to a monitor and copies data in the background until the process exits or the
    /// client disconnects or detaches.
    pub async fn join(self, dir: &Path, joining: JoinOptions) -> std::io::Result<()> {
        let JoinOptions { detached, recorded, own } = joining;
        let wanted = if own { self.wanted.with(Subscription::BLOCKING) } else { self.wanted };
        let stream = connect(dir, wanted).await?;
        let (from, mut to) = stream.into_split();
        let (dir, output) = (dir.to_owned(), self.output);
        let over = CancellationToken::new();
        let reading = over.clone().drop_guard();
        let pump = gantry_task::spawn(async move {
            let _reading = reading;
            pump_output(from, &output, &dir, recorded).await;
        });
        gantry_task::spawn(async move {
            if let Some(input) = self.input
                && pump_input(&mut to, input).await
            {
                pump.abort();
                detached();
            }
            // Keep the write side open while output is being read, or the client could appear disconnected.
            over.cancelled().await;
            drop(to);
        });
        Ok(())
    }
}

/// Copies output until the process exits. Sends the client an error if the connection closes early.
async fn pump_output(
    mut from: OwnedReadHalf,
    output: &mpsc::Sender<Result<Frame>>,
    dir: &Path,
    recorded: BoxFuture<'static, ()>,
) {
    let mut heard = false;
    loop {
        let next = tokio::select! {
            next = read_frame(&mut from) => next,
            () = output.closed() => return,
        };
        let stream = match next {
            Ok(Some((FrameKind::Exit, _))) => break,
            Ok(Some((FrameKind::Stdout, payload))) => {
                Frame { stream: StdStream::Stdout, bytes: payload.into() }
            }
            Ok(Some((FrameKind::Stderr, payload))) => {
                Frame { stream: StdStream::Stderr, bytes: payload.into() }
            }
            Ok(Some(_)) => continue,
            // The process exited before the monitor read the subscription, so no output was lost.
            Ok(None) if !heard && dir.join(gantry_runtime::monitor::EXIT_FILE).exists() => break,
            Ok(None) | Err(_) => {
                let lives = UnixStream::connect(dir.join(ATTACH_SOCKET)).await.is_ok();
                let _ =
                    output.send(Err(Error::Incomplete(if lives { TOO_SLOW } else { MONITOR_DIED }))).await;
                if lives {
                    return;
                }
                break;
            }
        };
        heard = true;
        if output.send(Ok(stream)).await.is_err() {
            return;
        }
    }
    tokio::select! {
        () = recorded => {}
        () = output.closed() => {}
    }
}

const TOO_SLOW: &str = "the client was disconnected because it stopped reading the container's output, which was blocking the container";
const MONITOR_DIED: &str = "the container's monitor died";

/// Copies input until EOF or the detach sequence. Returns true on detach.
async fn pump_input(to: &mut OwnedWriteHalf, mut input: Input) -> bool {
    let mut buffer = vec![0; INPUT_BUFFER];
    loop {
        let got = match input.source.read(&mut buffer).await {
            Ok(0) | Err(_) => break,
            Ok(got) => got,
        };
        let (bytes, detach) = match &mut input.keys {
            Some(keys) => keys.scan(&buffer[..got]),
            None => (buffer[..got].to_vec(), false),
        };
        if !bytes.is_empty() && to.write_all(&frame::encode(FrameKind::Stdin, &bytes)).await.is_err() {
            return false;
        }
        if detach {
            return true;
        }
    }
    if input.close {
        // Ignore errors: the process may already have exited.
        let _ = to.write_all(&frame::encode(FrameKind::CloseStdin, &[])).await;
    }
    false
}

/// Detects the detach sequence, even if it is split across reads.
struct DetachKeys {
    keys: Vec<u8>,
    /// Number of bytes of the detach key sequence that the client has sent so far. These bytes are forwarded
    /// to the process only if the following input does not complete the sequence.
    matched: usize,
}

impl DetachKeys {
    fn new(keys: Vec<u8>) -> Self {
        Self { keys, matched: 0 }
    }

    /// Scans client input for the detach sequence. Returns the bytes to forward to the process and whether
    /// the full sequence was seen.
    fn scan(&mut self, bytes: &[u8]) -> (Vec<u8>, bool) {
        let mut out = Vec::with_capacity(bytes.len());
        for byte in bytes {
            if *byte == self.keys[self.matched] {
                self.matched += 1;
                if self.matched == self.keys.len() {
                    return (out, true);
                }
                continue;
            }
            out.extend_from_slice(&self.keys[..self.matched]);
            self.matched = 0;
            if *byte == self.keys[0] {
                self.matched = 1;
            } else {
                out.push(*byte);
            }
        }
        (out, false)
    }
}

/// The key sequence `ctrl-p,ctrl-q`.
pub(crate) const DEFAULT_DETACH_KEYS: [u8; 2] = [16, 17];

/// Parses a key sequence such as `ctrl-p,ctrl-q`, `a` or `ctrl-@`. Returns `None` if it is invalid.
pub(crate) fn detach_keys(text: &str) -> Option<Vec<u8>> {
    text.split(',')
        .map(|key| match key.strip_prefix("ctrl-").map(str::as_bytes) {
            Some([letter]) => match letter {
                b'a'..=b'z' => Some(letter - b'a' + 1),
                b'@' => Some(0),
                b'[' => Some(27),
                b'\\' => Some(28),
                b']' => Some(29),
                b'^' => Some(30),
                b'_' => Some(31),
                _ => None,
            },
            Some(_) => None,
            None => match key.as_bytes() {
                [byte] => Some(*byte),
                _ => None,
            },
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detach_keys_are_found_across_pieces_and_else_passed_on() {
        let mut keys = DetachKeys::new(detach_keys("ctrl-p,ctrl-q").unwrap());
        assert_eq!(keys.scan(b"ab\x10"), (b"ab".to_vec(), false));
        assert_eq!(keys.scan(b"c\x10"), (b"\x10c".to_vec(), false));
        assert_eq!(keys.scan(b"\x10\x11rest"), (b"\x10".to_vec(), true));
    }

    #[test]
    fn key_sequences_are_read_or_refused() {
        assert_eq!(detach_keys("ctrl-p,ctrl-q"), Some(DEFAULT_DETACH_KEYS.to_vec()));
        assert_eq!(detach_keys("a,ctrl-["), Some(vec![b'a', 27]));
        assert_eq!(detach_keys("ctrl-"), None);
        assert_eq!(detach_keys("ctrl-A"), None);
    }
}

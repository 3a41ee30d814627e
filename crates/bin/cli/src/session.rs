//! Attaches the user's terminal to a container's standard streams.

use crate::client::{Call, Client, Hijacked, frames};
use crate::error::{Error, Result};
use crate::terminal::{self, DetachFilter, FilteredInput, RawMode};
use gantry_endpoints::docker::KillContainer;
use rustix::process::Signal;
use std::io;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinHandle;

/// Options that select the streams to attach.
#[derive(Debug, Clone)]
pub struct Streams {
    /// Whether the process has a TTY.
    pub tty: bool,
    /// Whether to forward stdin.
    pub stdin: bool,
    /// Whether to print the process's stdout.
    pub stdout: bool,
    /// Whether to print the process's stderr.
    pub stderr: bool,
    /// Key sequence for detaching from the container.
    pub detach_keys: Vec<u8>,
}

/// How a session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionEnd {
    /// The process closed its output.
    Output,
    /// The user detached.
    Detached,
}

/// Attaches the terminal to the stream until the output ends or the user detaches. If the process has a TTY,
/// the terminal's size is sent with the request that `resize` builds from the rows and columns.
pub async fn run(
    hijacked: Hijacked,
    streams: &Streams,
    client: std::sync::Arc<Client>,
    resize: impl Fn(Option<u16>, Option<u16>) -> Call + Send + 'static,
) -> Result<SessionEnd> {
    let raw = if streams.tty && streams.stdin { RawMode::enter()? } else { None };
    let sizes = streams.tty.then(|| follow_size(client, resize));
    let framed = hijacked.multiplexed.unwrap_or(!streams.tty);
    let (from, to) = tokio::io::split(hijacked.io);
    let keys = if streams.tty { streams.detach_keys.clone() } else { Vec::new() };
    let mut input = streams.stdin.then(|| gantry_task::spawn(send_input(to, keys)));
    let output = async {
        let sink = |on: bool, to: Box<dyn AsyncWrite + Unpin + Send>| {
            if on { to } else { Box::new(tokio::io::sink()) }
        };
        let stdout = sink(streams.stdout, Box::new(tokio::io::stdout()));
        let stderr = sink(streams.stderr, Box::new(tokio::io::stderr()));
        if framed {
            frames::copy_framed(from, stdout, stderr).await.map_err(std::io::Error::from)
        } else {
            frames::copy_raw(from, stdout).await
        }
    };
    let detached = async {
        match &mut input {
            Some(task) => match task.await {
                Ok(Ok(SessionEnd::Detached)) => SessionEnd::Detached,
                // Keep streaming output after stdin reaches EOF or the process stops reading it.
                _ => std::future::pending().await,
            },
            None => std::future::pending().await,
        }
    };
    let ended = tokio::select! {
        result = output => result.map(|()| SessionEnd::Output),
        ended = detached => Ok(ended),
    };
    if let Some(task) = input {
        task.abort();
    }
    if let Some(task) = sizes {
        task.abort();
    }
    drop(raw);
    if matches!(ended, Ok(SessionEnd::Detached)) {
        eprintln!("read escape sequence");
    }
    // On a broken pipe, exit like any Unix filter and leave the container running.
    ended.map_err(Error::printing("stream the container's output"))
}

async fn send_input(mut to: impl AsyncWrite + Unpin, keys: Vec<u8>) -> io::Result<SessionEnd> {
    let mut stdin = tokio::io::stdin();
    let mut filter = DetachFilter::new(keys);
    let mut buffer = vec![0; 16 * 1024];
    loop {
        let count = stdin.read(&mut buffer).await?;
        if count == 0 {
            // Half-close: the process sees EOF on stdin but can still write output.
            to.shutdown().await?;
            return Ok(SessionEnd::Output);
        }
        match filter.feed(&buffer[..count]) {
            FilteredInput::Send(bytes) => to.write_all(&bytes).await?,
            FilteredInput::Detach(bytes) => {
                to.write_all(&bytes).await?;
                return Ok(SessionEnd::Detached);
            }
        }
        to.flush().await?;
    }
}

/// Spawns a task that sends the terminal size to the daemon, initially and after each resize.
fn follow_size(
    client: std::sync::Arc<Client>,
    resize: impl Fn(Option<u16>, Option<u16>) -> Call + Send + 'static,
) -> JoinHandle<()> {
    gantry_task::spawn(async move {
        let Ok(mut changes) = signal(SignalKind::window_change()) else { return };
        // The first request may fail if the TTY does not exist yet, in which case the size given at creation
        // applies.
        loop {
            if let Some((rows, columns)) = terminal::size() {
                let _ = client.execute(resize(Some(rows), Some(columns))).await;
            }
            if changes.recv().await.is_none() {
                return;
            }
        }
    })
}

/// Signals that the CLI forwards to the container. SIGCHLD and SIGWINCH are not forwarded because they are
/// meant for the CLI itself. SIGPIPE, SIGURG and the job control stop signals are not forwarded either.
const PROXIED_SIGNALS: [(Signal, &str); 8] = [
    (Signal::HUP, "HUP"),
    (Signal::INT, "INT"),
    (Signal::QUIT, "QUIT"),
    (Signal::USR1, "USR1"),
    (Signal::USR2, "USR2"),
    (Signal::ALARM, "ALRM"),
    (Signal::TERM, "TERM"),
    (Signal::CONT, "CONT"),
];

/// Number of SIGINT or SIGTERM signals after which the CLI exits even if the container is still running.
const FORCE_EXIT_SIGNAL_COUNT: usize = 3;

/// Spawns a task that forwards signals to a container.
///
/// The container may ignore the signals, so the CLI exits on the third SIGINT or SIGTERM. The terminal mode
/// does not need to be restored first, because signals are forwarded only when there is no TTY.
pub fn proxy_signals(client: std::sync::Arc<Client>, container: String) -> JoinHandle<()> {
    // Install the handlers before returning so that no signal is lost while the container starts.
    let watched: Vec<_> = PROXIED_SIGNALS
        .iter()
        .filter_map(|(n, name)| signal(SignalKind::from_raw(n.as_raw())).ok().map(|s| (s, *name)))
        .collect();
    gantry_task::spawn(async move {
        let mut tasks = tokio::task::JoinSet::new();
        let pleas = std::sync::Arc::new(std::sync::atomic::AtomicUsize::new(0));
        for (mut watch, name) in watched {
            let (client, container, pleas) = (client.clone(), container.clone(), pleas.clone());
            tasks.spawn(async move {
                while watch.recv().await.is_some() {
                    let ends = matches!(name, "INT" | "TERM");
                    if ends
                        && pleas.fetch_add(1, std::sync::atomic::Ordering::Relaxed) + 1
                            == FORCE_EXIT_SIGNAL_COUNT
                    {
                        eprintln!("got {FORCE_EXIT_SIGNAL_COUNT} SIGTERM/SIGINTs, forcefully exiting");
                        std::process::exit(1);
                    }
                    let _ =
                        client.call(KillContainer { id: container.clone(), signal: Some(name.into()) }).await;
                }
            });
        }
        while tasks.join_next().await.is_some() {}
    })
}

//! The two PID 1 modes of serverless function containers (`gantry_model::function`). One keeps the function's
//! listening socket open. The other waits for an invocation's environment variables before running the
//! command.

use gantry_linux::process::{self, SignalFd};
use gantry_linux::socket;
use gantry_model::function::{LISTEN_FD, MAX_ENV_BYTES};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::net::{self, SocketType};
use rustix::stdio;
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;

/// Maximum number of connections waiting for the daemon to accept them.
const BACKLOG: i32 = 4096;
const BUFFER: usize = 16 << 10;

/// Keeps a listening socket open on `port` until a termination signal arrives. The node's daemon, not this
/// process, accepts connections on the socket. Any data received on stdin is copied to stderr, so that the
/// data appears in the container's log.
pub fn hold(port: u16) -> io::Result<()> {
    // Create the socket first, while `LISTEN_FD` is still free.
    let _socket = listen(port)?;
    let signals = SignalFd::new(&[libc::SIGTERM, libc::SIGINT, libc::SIGQUIT])?;
    let (mut has_input, mut buffer) = (true, [0; BUFFER]);
    loop {
        let stdin = stdio::stdin();
        let mut wanted = vec![PollFd::new(&signals, PollFlags::IN)];
        if has_input {
            wanted.push(PollFd::from_borrowed_fd(stdin, PollFlags::IN));
        }
        match poll(&mut wanted, None) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let has_news = wanted.get(1).is_some_and(|fd| !fd.revents().is_empty());
        if signals.next()?.is_some() {
            return Ok(());
        }
        if has_news {
            let count = rustix::io::read(stdin, &mut buffer)?;
            has_input = count > 0;
            // Stderr may have no reader.
            let _ = io::stderr().write_all(&buffer[..count]);
        }
    }
}

/// Listens on all addresses and duplicates the socket to `LISTEN_FD`, where the daemon expects it.
fn listen(port: u16) -> io::Result<OwnedFd> {
    let socket = socket::bound_to_all(SocketType::STREAM, port)?;
    net::listen(&socket, BACKLOG)?;
    process::place_fd(socket.as_fd(), LISTEN_FD)?;
    Ok(socket)
}

/// Reads the environment variables of a function invocation from stdin. Any input after the variables is left
/// unread, so that the command can read it. Returns `None` if stdin is closed before an invocation arrives.
pub fn variables() -> io::Result<Option<Vec<(OsString, OsString)>>> {
    let mut input = Unbuffered;
    let mut length = [0; 4];
    if input.read(&mut length[..1])? == 0 {
        return Ok(None);
    }
    input.read_exact(&mut length[1..])?;
    let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
    if length > MAX_ENV_BYTES {
        return Err(io::Error::other("the environment is too large"));
    }
    let mut text = vec![0; length];
    input.read_exact(&mut text)?;
    let pairs = text.split(|byte| *byte == 0).filter_map(|pair| {
        let place = pair.iter().position(|byte| *byte == b'=')?;
        let (name, value) = (pair[..place].to_vec(), pair[place + 1..].to_vec());
        Some((OsString::from_vec(name), OsString::from_vec(value)))
    });
    Ok(Some(pairs.collect()))
}

/// An unbuffered stdin reader that never reads ahead.
struct Unbuffered;

impl Read for Unbuffered {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(rustix::io::retry_on_intr(|| rustix::io::read(stdio::stdin(), &mut *buffer))?)
    }
}

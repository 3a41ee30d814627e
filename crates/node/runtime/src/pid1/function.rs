//! What the first process does for functions (`gantry_model::function`): it holds the socket to which calls come, or waits for
//! the variables of its call.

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

/// How many calls wait until the daemon takes them.
const BACKLOG: i32 = 4096;
const BUFFER: usize = 16 << 10;

/// Listens at a port until it is told to stop. The node's daemon takes the calls from the socket. Meanwhile the input is copied
/// to the standard error, where the log is.
pub fn hold(port: u16) -> io::Result<()> {
    // It comes first, so that its number is free.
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
            // Nobody may read it.
            let _ = io::stderr().write_all(&buffer[..count]);
        }
    }
}

/// A socket that listens on all addresses, under the number at which the daemon looks for it.
fn listen(port: u16) -> io::Result<OwnedFd> {
    let socket = socket::bound_to_all(SocketType::STREAM, port)?;
    net::listen(&socket, BACKLOG)?;
    process::place_fd(socket.as_fd(), LISTEN_FD)?;
    Ok(socket)
}

/// Reads the variables of a call. Not a byte more is taken, because the rest belongs to the program. `None`: nobody calls.
pub fn variables() -> io::Result<Option<Vec<(OsString, OsString)>>> {
    let mut input = Unbuffered;
    let mut length = [0; 4];
    if input.read(&mut length[..1])? == 0 {
        return Ok(None);
    }
    input.read_exact(&mut length[1..])?;
    let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
    if length > MAX_ENV_BYTES {
        return Err(io::Error::other("the variables of the call are too long"));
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

/// The standard input, read only as far as asked.
struct Unbuffered;

impl Read for Unbuffered {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(rustix::io::retry_on_intr(|| rustix::io::read(stdio::stdin(), &mut *buffer))?)
    }
}

//! The socket on which the init process waits for the `start` command. The socket is in the container's state
//! directory.

use std::{
    io,
    os::fd::{AsRawFd, OwnedFd},
    path::Path,
};

use rustix::{
    fs::{Mode, OFlags},
    net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType},
};

use crate::channel::Channel;

/// File name of the start socket.
pub const START_SOCKET: &str = "start.sock";

/// Returns the address of the socket `name` in `dir`. Socket paths are limited to 108 bytes, so the address
/// refers to `dir` by its short `/proc/self/fd` path.
fn short_address(dir: &OwnedFd, name: &str) -> io::Result<SocketAddrUnix> {
    Ok(SocketAddrUnix::new(format!("/proc/self/fd/{}/{name}", dir.as_raw_fd()))?)
}

fn open(dir: &Path) -> io::Result<OwnedFd> {
    Ok(rustix::fs::open(dir, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?)
}

/// Creates a listening Unix socket called `name` in `dir`.
///
/// # Errors
///
/// Fails if `dir` is missing or not writable, or if `name` already exists.
pub fn listen_in(dir: &Path, name: &str, kind: SocketType, flags: SocketFlags) -> io::Result<OwnedFd> {
    let dir = open(dir)?;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, kind, flags | SocketFlags::CLOEXEC, None)?;
    rustix::net::bind(&socket, &short_address(&dir, name)?)?;
    rustix::net::listen(&socket, 64)?;
    Ok(socket)
}

/// Binds a Unix datagram socket called `name` in `dir`.
///
/// # Errors
///
/// Fails if `dir` is missing or not writable, or if `name` already exists.
pub fn bind_datagram(dir: &Path, name: &str) -> io::Result<OwnedFd> {
    let dir = open(dir)?;
    let socket =
        rustix::net::socket_with(AddressFamily::UNIX, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
    rustix::net::bind(&socket, &short_address(&dir, name)?)?;
    Ok(socket)
}

/// Connects to the Unix socket called `name` in `dir`.
///
/// # Errors
///
/// Fails if the socket does not exist or refuses the connection.
pub fn connect_in(dir: &Path, name: &str, kind: SocketType) -> io::Result<OwnedFd> {
    let dir = open(dir)?;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, kind, SocketFlags::CLOEXEC, None)?;
    rustix::net::connect(&socket, &short_address(&dir, name)?)?;
    Ok(socket)
}

/// Creates the start socket in a container's state directory.
///
/// # Errors
///
/// Fails if `dir` is missing or not writable, or if the socket already exists.
pub fn listen(dir: &Path) -> io::Result<OwnedFd> {
    listen_in(dir, START_SOCKET, SocketType::SEQPACKET, SocketFlags::empty())
}

/// Connects to the init process of a created container.
///
/// # Errors
///
/// Fails if the socket does not exist or init is no longer listening.
pub fn connect(dir: &Path) -> io::Result<Channel> {
    connect_in(dir, START_SOCKET, SocketType::SEQPACKET).map(Channel::from)
}

/// Connects to the Unix stream socket at `path`, such as a console socket.
///
/// # Errors
///
/// Fails if `path` has no file name, or if the socket does not exist or refuses the connection.
pub fn connect_path(path: &Path) -> io::Result<OwnedFd> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;
    connect_in(parent, &name.to_string_lossy(), SocketType::STREAM)
}

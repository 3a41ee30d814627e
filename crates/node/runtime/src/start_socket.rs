//! The socket in a container's state folder on which its first process waits for `start`.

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

/// Name of the socket on which a created container waits for its start.
pub const START_SOCKET: &str = "start.sock";

/// A path to the folder that fits the 108 bytes of a socket address.
fn short_address(dir: &OwnedFd, name: &str) -> io::Result<SocketAddrUnix> {
    Ok(SocketAddrUnix::new(format!("/proc/self/fd/{}/{name}", dir.as_raw_fd()))?)
}

fn open(dir: &Path) -> io::Result<OwnedFd> {
    Ok(rustix::fs::open(dir, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?)
}

/// Listens in a folder, under this name, with this type of socket.
pub fn listen_in(dir: &Path, name: &str, kind: SocketType, flags: SocketFlags) -> io::Result<OwnedFd> {
    let dir = open(dir)?;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, kind, flags | SocketFlags::CLOEXEC, None)?;
    rustix::net::bind(&socket, &short_address(&dir, name)?)?;
    rustix::net::listen(&socket, 64)?;
    Ok(socket)
}

/// Makes a socket for datagrams in a folder.
pub fn bind_datagram(dir: &Path, name: &str) -> io::Result<OwnedFd> {
    let dir = open(dir)?;
    let socket =
        rustix::net::socket_with(AddressFamily::UNIX, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
    rustix::net::bind(&socket, &short_address(&dir, name)?)?;
    Ok(socket)
}

/// Connects to a socket in a folder.
pub fn connect_in(dir: &Path, name: &str, kind: SocketType) -> io::Result<OwnedFd> {
    let dir = open(dir)?;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, kind, SocketFlags::CLOEXEC, None)?;
    rustix::net::connect(&socket, &short_address(&dir, name)?)?;
    Ok(socket)
}

/// Makes the socket of a new container.
pub fn listen(dir: &Path) -> io::Result<OwnedFd> {
    listen_in(dir, START_SOCKET, SocketType::SEQPACKET, SocketFlags::empty())
}

/// Connects to the first process of a created container.
pub fn connect(dir: &Path) -> io::Result<Channel> {
    connect_in(dir, START_SOCKET, SocketType::SEQPACKET).map(Channel::from)
}

/// Connects to a socket anywhere, such as the caller's console socket.
pub fn connect_path(path: &Path) -> io::Result<OwnedFd> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;
    connect_in(parent, &name.to_string_lossy(), SocketType::STREAM)
}

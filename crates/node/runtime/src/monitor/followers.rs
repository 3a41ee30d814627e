//! Log followers, which receive a file descriptor for the current log file and for each later one.
//!
//! Opening log files by name races with rotation, which can rename or delete them at any time. A file
//! descriptor stays valid regardless. Each one is sent with a one-byte tag, and the connection is closed when
//! the log ends.

use std::{
    os::fd::{BorrowedFd, OwnedFd},
    time::Duration,
};

use rustix::{
    io::Errno,
    net::{RecvFlags, sockopt},
};

use crate::channel;

/// How long a stalled follower may block logging. This applies only once its socket is full, which takes
/// hundreds of files.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// The followers' sockets.
#[derive(Debug, Default)]
pub struct Followers(Vec<OwnedFd>);

impl Followers {
    /// Adds a follower and sends it the current log file.
    pub fn add(&mut self, socket: OwnedFd, file: Option<BorrowedFd<'_>>) {
        // Prune followers that have disconnected since the last rotation.
        self.0.retain(|socket| !has_left(socket));
        let blocking = rustix::io::ioctl_fionbio(&socket, false)
            .and_then(|()| sockopt::set_socket_timeout(&socket, sockopt::Timeout::Send, Some(SEND_TIMEOUT)));
        if blocking.is_ok() && file.is_none_or(|file| give(&socket, file)) {
            self.0.push(socket);
        }
    }

    /// Returns whether there are no followers.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sends a new log file to every follower. Followers that do not accept it are disconnected, so they can
    /// detect the gap.
    pub fn hand_out(&mut self, file: BorrowedFd<'_>) {
        self.0.retain(|socket| give(socket, file));
    }

    /// Sends [`END`] to every follower and closes the connections.
    pub fn finish(&mut self) {
        // The marker distinguishes the end of the log from an early disconnect.
        for socket in std::mem::take(&mut self.0) {
            let _ = channel::send(std::os::fd::AsFd::as_fd(&socket), &[END], None);
        }
    }
}

/// Tag byte that accompanies a log file descriptor.
pub const FILE: u8 = b'f';
/// Tag byte that marks the end of the log.
pub const END: u8 = b'e';

fn give(socket: &OwnedFd, file: BorrowedFd<'_>) -> bool {
    channel::send(std::os::fd::AsFd::as_fd(socket), &[FILE], Some(file)).is_ok()
}

fn has_left(socket: &OwnedFd) -> bool {
    let mut byte = [0_u8; 1];
    let seen = rustix::net::recv(socket, &mut byte[..], RecvFlags::PEEK | RecvFlags::DONTWAIT);
    !matches!(seen, Err(Errno::AGAIN))
}

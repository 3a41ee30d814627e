//! Clients that follow a container's log. The monitor sends each follower a file descriptor for the current
//! log file, and a new descriptor after every rotation.
//!
//! Followers cannot safely open log files by name, because rotation can rename or delete a file at any time.
//! An open file descriptor is not affected by rotation. Each descriptor is sent with a one-byte tag. The
//! monitor closes the connection when the log ends.

use std::{
    os::fd::{BorrowedFd, OwnedFd},
    time::Duration,
};

use rustix::{
    io::Errno,
    net::{RecvFlags, sockopt},
};

use crate::channel;

/// Timeout for sending a file descriptor to a log follower. Logging pauses while a send is blocked. A send
/// blocks only if the follower's socket buffer is full, which takes hundreds of log rotations without a read.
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

    /// Sends the new log file's descriptor to every log follower. If a send fails, that follower is
    /// disconnected so that it does not silently miss a file.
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

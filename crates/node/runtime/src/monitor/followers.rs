//! Clients that follow the log. Each gets every file of it as an open descriptor, beginning with the present
//! one.
//!
//! A reader that uses names can miss a file, because a rotation may rename and remove it at any moment. A
//! descriptor leads to everything that was ever written. One byte comes with each descriptor. The end of the
//! connection is the end of the log.

use std::{
    os::fd::{BorrowedFd, OwnedFd},
    time::Duration,
};

use rustix::{
    io::Errno,
    net::{RecvFlags, sockopt},
};

use crate::channel;

/// How long a follower that accepts no more files may delay the log. Hundreds fit into its socket before
/// that.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// The followers' sockets.
#[derive(Debug, Default)]
pub struct Followers(Vec<OwnedFd>);

impl Followers {
    /// Adds a follower, and gives it the present file.
    pub fn add(&mut self, socket: OwnedFd, file: Option<BorrowedFd<'_>>) {
        // Most followers disconnect between two rotations without a message.
        self.0.retain(|socket| !has_left(socket));
        let blocking = rustix::io::ioctl_fionbio(&socket, false)
            .and_then(|()| sockopt::set_socket_timeout(&socket, sockopt::Timeout::Send, Some(SEND_TIMEOUT)));
        if blocking.is_ok() && file.is_none_or(|file| give(&socket, file)) {
            self.0.push(socket);
        }
    }

    /// Whether there is anybody.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Gives every follower the next file. One that does not take it is disconnected, which tells it that
    /// something is missing.
    pub fn hand_out(&mut self, file: BorrowedFd<'_>) {
        self.0.retain(|socket| give(socket, file));
    }

    /// The log has ended.
    pub fn finish(&mut self) {
        // A follower that was disconnected before does not get this byte.
        for socket in std::mem::take(&mut self.0) {
            let _ = channel::send(std::os::fd::AsFd::as_fd(&socket), &[END], None);
        }
    }
}

/// Comes with a file.
pub const FILE: u8 = b'f';
/// Comes alone: there will be no more files.
pub const END: u8 = b'e';

fn give(socket: &OwnedFd, file: BorrowedFd<'_>) -> bool {
    channel::send(std::os::fd::AsFd::as_fd(socket), &[FILE], Some(file)).is_ok()
}

fn has_left(socket: &OwnedFd) -> bool {
    let mut byte = [0_u8; 1];
    let seen = rustix::net::recv(socket, &mut byte[..], RecvFlags::PEEK | RecvFlags::DONTWAIT);
    !matches!(seen, Err(Errno::AGAIN))
}

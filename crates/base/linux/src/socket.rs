//! Socket helpers: dual-stack wildcard binding and send queue inspection.

use rustix::io::Errno;
use rustix::net::{self, AddressFamily, SocketFlags, SocketType, sockopt};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};

/// Creates a dual-stack socket bound to `port` on all addresses, falling back to IPv4 if IPv6 is unavailable.
///
/// # Errors
///
/// Fails if the port is in use or the caller may not bind it.
pub fn bound_to_all(kind: SocketType, port: u16) -> io::Result<OwnedFd> {
    let open = |family: AddressFamily, address: SocketAddr| {
        let socket = net::socket_with(family, kind, SocketFlags::CLOEXEC, None)?;
        // On UDP, `SO_REUSEADDR` would let a second socket bind the same port.
        sockopt::set_socket_reuseaddr(&socket, kind == SocketType::STREAM)?;
        if address.is_ipv6() {
            sockopt::set_ipv6_v6only(&socket, false)?;
        }
        net::bind(&socket, &address).map(|()| socket)
    };
    Ok(match open(AddressFamily::INET6, (Ipv6Addr::UNSPECIFIED, port).into()) {
        Err(error) if error != Errno::ADDRINUSE => {
            open(AddressFamily::INET, (Ipv4Addr::UNSPECIFIED, port).into())
        }
        six => six,
    }?)
}

/// Returns the amount of data that the peer of a Unix stream socket has not read yet (`SIOCOUTQ`).
///
/// The value counts bytes of kernel buffer memory, so it exceeds the payload size. It is 0 only if the peer
/// has read everything.
///
/// # Errors
///
/// Fails if `socket` does not support the ioctl.
pub fn unread_by_peer(socket: impl AsFd) -> io::Result<usize> {
    let mut waiting: libc::c_int = 0;
    // SAFETY: the descriptor is open during the borrow, and SIOCOUTQ (which equals TIOCOUTQ) writes one int
    // to our variable.
    let done = unsafe { libc::ioctl(socket.as_fd().as_raw_fd(), libc::TIOCOUTQ, &raw mut waiting) };
    if done < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(usize::try_from(waiting).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::os::unix::net::UnixStream;

    #[test]
    fn what_waits_at_the_other_end_is_seen_until_it_is_read() {
        let (mut here, mut there) = UnixStream::pair().unwrap();
        assert_eq!(unread_by_peer(&here).unwrap(), 0);
        here.write_all(b"hello").unwrap();
        assert!(unread_by_peer(&here).unwrap() >= 5);
        let mut two = [0; 2];
        there.read_exact(&mut two).unwrap();
        assert!(unread_by_peer(&here).unwrap() > 0);
        let mut three = [0; 3];
        there.read_exact(&mut three).unwrap();
        assert_eq!(unread_by_peer(&here).unwrap(), 0);
        assert!(unread_by_peer(std::fs::File::open("/dev/null").unwrap()).is_err());
    }
}

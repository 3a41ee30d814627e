//! UDP control messages that our dependencies do not support. The messages enable segmentation offload (GSO)
//! and select the source address on a socket that is bound to a wildcard address. See udp(7), ip(7), ipv6(7)
//! and cmsg(3).

use rustix::net::{AddressFamily, SocketAddrAny};
use std::ffi::c_int;
use std::io::{self, IoSlice};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsRawFd, BorrowedFd};

/// A control message header followed by its payload. No payload type used here has a stricter alignment than
/// the header. The size of this struct therefore equals the size that `CMSG_SPACE` computes for the payload.
#[repr(C)]
struct Control<T> {
    head: libc::cmsghdr,
    data: T,
}

impl<T> Control<T> {
    fn new(level: c_int, kind: c_int, data: T) -> Self {
        let cmsg_len = size_of::<libc::cmsghdr>() + size_of::<T>();
        Self { head: libc::cmsghdr { cmsg_len, cmsg_level: level, cmsg_type: kind }, data }
    }

    /// Builds a `msghdr` with raw pointers to `bytes` and to this control message.
    fn message(&mut self, bytes: &mut IoSlice<'_>) -> libc::msghdr {
        libc::msghdr {
            msg_name: std::ptr::null_mut(),
            msg_namelen: 0,
            // `IoSlice` has the layout of `iovec`.
            msg_iov: std::ptr::from_mut(bytes).cast(),
            msg_iovlen: 1,
            msg_control: std::ptr::from_mut(self).cast(),
            msg_controllen: size_of::<Self>(),
            msg_flags: 0,
        }
    }
}

fn count(result: isize) -> io::Result<usize> {
    usize::try_from(result).map_err(|_| io::Error::last_os_error())
}

/// A batch of datagrams that is sent with `UDP_SEGMENT`. The kernel handles the batch as one packet and
/// splits it into datagrams as late as possible.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GsoBatch<'a> {
    /// The concatenated datagram payloads.
    pub bytes: &'a [u8],
    /// Size of each datagram in bytes; the last one may be shorter. If 0, the whole buffer is sent as a
    /// single datagram.
    pub each: u16,
}

/// Sends batches on a connected socket with one non-blocking sendmmsg(2) call, and returns the number of
/// batches sent.
///
/// # Errors
///
/// Fails if the first batch cannot be sent, for example with `WouldBlock`. If a later batch fails, the call
/// succeeds and returns a smaller count.
pub fn send_batches(socket: BorrowedFd<'_>, trains: &[GsoBatch<'_>]) -> io::Result<usize> {
    let part = |train: &GsoBatch<'_>| Control::new(libc::SOL_UDP, libc::UDP_SEGMENT, train.each);
    let mut parts: Vec<_> = trains.iter().map(|train| (part(train), IoSlice::new(train.bytes))).collect();
    let heads = parts
        .iter_mut()
        .map(|(control, bytes)| libc::mmsghdr { msg_hdr: control.message(bytes), msg_len: 0 });
    let mut heads: Vec<_> = heads.collect();
    let length = u32::try_from(heads.len()).unwrap_or(u32::MAX);
    // SAFETY: `heads` has at least `length` entries. They point into `parts` and `trains`, which outlive the
    // call and do not move.
    count(unsafe { libc::sendmmsg(socket.as_raw_fd(), heads.as_mut_ptr(), length, libc::MSG_DONTWAIT) }
        as isize)
}

/// Enables reporting of each datagram's destination address, as required by [`destination`].
///
/// # Errors
///
/// Fails if `socket` is not an IPv4 or IPv6 socket.
pub fn enable_pktinfo(socket: BorrowedFd<'_>) -> io::Result<()> {
    let (level, name) = match rustix::net::sockopt::socket_domain(socket)? {
        AddressFamily::INET => (libc::IPPROTO_IP, libc::IP_PKTINFO),
        _ => (libc::IPPROTO_IPV6, libc::IPV6_RECVPKTINFO),
    };
    let (on, length): (c_int, _) = (1, size_of::<c_int>() as libc::socklen_t);
    // SAFETY: both options take one int, which is only read.
    count(
        unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, (&raw const on).cast(), length) } as isize
    )
    .map(drop)
}

/// Returns the local address that a reply to the next queued datagram should use as its source. The datagram
/// stays in the queue. Returns `None` if the reply can use any source address.
///
/// # Errors
///
/// Fails with `WouldBlock` if no datagram is queued, or with a pending socket error.
pub fn destination(socket: BorrowedFd<'_>) -> io::Result<Option<IpAddr>> {
    let (mut control, mut nothing) =
        (Control::new(0, 0, [0; size_of::<libc::in6_pktinfo>()]), IoSlice::new(&[]));
    let mut head = control.message(&mut nothing);
    // SAFETY: `head` points to an empty data buffer and to `control`, with its correct size. Any bit pattern
    // is valid for `control`.
    count(unsafe { libc::recvmsg(socket.as_raw_fd(), &raw mut head, libc::MSG_PEEK | libc::MSG_DONTWAIT) })?;
    let address: Option<IpAddr> = match (control.head.cmsg_level, control.head.cmsg_type, control.data) {
        // `ipi_spec_dst` follows the interface index.
        (libc::IPPROTO_IP, libc::IP_PKTINFO, [_, _, _, _, a, b, c, d, ..]) => {
            Some(Ipv4Addr::new(a, b, c, d).into())
        }
        (libc::IPPROTO_IPV6, libc::IPV6_PKTINFO, [address @ .., _, _, _, _]) => {
            Some(Ipv6Addr::from(address).into())
        }
        _ => None,
    };
    Ok(address.filter(|address| !address.to_canonical().is_multicast()))
}

/// Sends a datagram from the source address `from`, without blocking. Intended for a socket that is bound to
/// a wildcard address. If `from` is `None`, the kernel picks the source address.
///
/// # Errors
///
/// Fails if the send buffer is full, `from` is not a local address, or `to` is unreachable.
pub fn send_from(
    socket: BorrowedFd<'_>,
    bytes: &[u8],
    from: Option<IpAddr>,
    to: SocketAddr,
) -> io::Result<()> {
    let (to, mut bytes) = (SocketAddrAny::from(to), IoSlice::new(bytes));
    let send = |head: libc::msghdr| {
        let head =
            libc::msghdr { msg_name: to.as_ptr().cast_mut().cast(), msg_namelen: to.addr_len(), ..head };
        // SAFETY: `head` points to the address, payload and control message, which outlive the call and are
        // only read.
        count(unsafe { libc::sendmsg(socket.as_raw_fd(), &raw const head, libc::MSG_DONTWAIT) }).map(drop)
    };
    // The unspecified address lets the kernel choose the source.
    match from.unwrap_or(Ipv4Addr::UNSPECIFIED.into()) {
        IpAddr::V4(from) => {
            let [ipi_spec_dst, ipi_addr] = [from.to_bits().to_be(), 0].map(|s_addr| libc::in_addr { s_addr });
            let info = libc::in_pktinfo { ipi_ifindex: 0, ipi_spec_dst, ipi_addr };
            let mut control = Control::new(libc::IPPROTO_IP, libc::IP_PKTINFO, info);
            send(control.message(&mut bytes))
        }
        IpAddr::V6(from) => {
            let info =
                libc::in6_pktinfo { ipi6_addr: libc::in6_addr { s6_addr: from.octets() }, ipi6_ifindex: 0 };
            let mut control = Control::new(libc::IPPROTO_IPV6, libc::IPV6_PKTINFO, info);
            send(control.message(&mut bytes))
        }
    }
}

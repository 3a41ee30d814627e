//! A blocking netlink client for the kernel's routing and netfilter subsystems.
//!
//! A [`Socket`] stays bound to the network namespace in which it was opened and can be used from any thread.
//! A namespace therefore needs to be entered only once ([`crate::netns::NetNs::run`]) and can then be
//! configured from outside.
//!
//! A [`Batch`] sends many requests in one system call and requests an acknowledgment only for the last; the
//! kernel reports errors regardless. Acknowledging every request would overflow the receive buffer at about
//! 100 objects.

pub mod address;
pub mod classifier;
pub mod link;
mod message;
pub mod neighbour;
pub mod qdisc;
pub mod route;
pub mod sock_diag;
pub mod wireguard;

pub(crate) use message::family;
pub use message::{Message, attribute, attributes, ip_bytes, read_ip, read_str, read_u32};
use rustix::fd::{AsFd, BorrowedFd, OwnedFd};
use rustix::io::Errno;
use rustix::net::{AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, sockopt};
use std::time::Duration;

/// `NLM_F_REQUEST`: must be set on every message sent to the kernel.
pub const REQUEST: u16 = 0x01;
/// `NLM_F_ACK`: request an acknowledgment on success.
pub const ACK: u16 = 0x04;
/// `NLM_F_DUMP`: return all objects.
pub const DUMP: u16 = 0x300;
/// `NLM_F_REPLACE`: replace an existing object.
pub const REPLACE: u16 = 0x100;
/// `NLM_F_EXCL`: fail if the object exists.
pub const EXCL: u16 = 0x200;
/// `NLM_F_CREATE`: create the object if it does not exist.
pub const CREATE: u16 = 0x400;
/// `NLM_F_APPEND`: add the object to the end of its list.
pub const APPEND: u16 = 0x800;

const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const HEADER: usize = 16;
/// Maximum bytes per `send` for a batch. Stays below the default send buffer limit of 212,992 bytes.
const CHUNK: usize = 64 * 1024;
const RECV_BUFFER_SIZE: usize = 64 * 1024;

/// A failed netlink request.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The kernel rejected a request.
    #[error("{operation}: {}", errno_text(*errno))]
    Refused {
        /// The requested action.
        operation: String,
        /// The kernel's error number.
        errno: Errno,
    },
    /// The socket itself failed.
    #[error("netlink socket: {operation} failed")]
    Socket {
        /// The system call that failed.
        operation: &'static str,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The kernel's response is truncated or malformed.
    #[error("malformed netlink response to {operation}")]
    Malformed {
        /// The requested action.
        operation: String,
    },
}

impl Error {
    /// Returns the error number if the kernel rejected the request.
    pub fn errno(&self) -> Option<Errno> {
        match self {
            Self::Refused { errno, .. } => Some(*errno),
            Self::Socket { .. } | Self::Malformed { .. } => None,
        }
    }

    /// Returns whether the request failed because the object already exists.
    pub fn is_exists(&self) -> bool {
        self.errno() == Some(Errno::EXIST)
    }

    /// Returns whether the request failed because the object does not exist.
    pub fn is_missing(&self) -> bool {
        matches!(self.errno(), Some(Errno::NOENT | Errno::SRCH | Errno::NODEV | Errno::ADDRNOTAVAIL))
    }
}

fn errno_text(errno: Errno) -> String {
    std::io::Error::from(errno).to_string()
}

/// Requests that are sent together.
pub type Batch = Vec<Message>;

/// A netlink socket.
#[derive(Debug)]
pub struct Socket {
    fd: OwnedFd,
    seq: u32,
    /// The receive buffer, allocated on first use.
    buffer: Vec<u8>,
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

impl Socket {
    /// Opens an rtnetlink socket in the calling thread's network namespace.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Socket`] if the socket cannot be created, bound or configured.
    pub fn route() -> Result<Self, Error> {
        // NETLINK_ROUTE is protocol 0, which rustix represents as "no protocol".
        Self::open(None)
    }

    /// Opens a netfilter socket in the calling thread's network namespace.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Socket`] if the socket cannot be set up, for example because the kernel lacks
    /// nfnetlink.
    pub fn netfilter() -> Result<Self, Error> {
        Self::open(Some(netlink::NETFILTER))
    }

    /// Opens a generic netlink socket in the calling thread's network namespace.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Socket`] if the socket cannot be created, bound or configured.
    pub fn generic() -> Result<Self, Error> {
        Self::open(Some(netlink::GENERIC))
    }

    /// Opens a socket for [`sock_diag`] in the calling thread's network namespace.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Socket`] if the socket cannot be created, bound or configured.
    pub fn sock_diag() -> Result<Self, Error> {
        Self::open(Some(netlink::SOCK_DIAG))
    }

    fn open(protocol: Option<Protocol>) -> Result<Self, Error> {
        let fd =
            rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, protocol)
                .map_err(socket_error("socket"))?;
        rustix::net::bind(&fd, &netlink::SocketAddrNetlink::new(0, 0)).map_err(socket_error("bind"))?;
        // Forcing larger buffers requires `CAP_NET_ADMIN` in the initial user namespace. Without it, keep the
        // defaults.
        let _ = sockopt::set_socket_recv_buffer_size_force(&fd, 4 << 20);
        let _ = sockopt::set_socket_send_buffer_size_force(&fd, 16 << 20);
        sockopt::set_socket_timeout(&fd, sockopt::Timeout::Recv, Some(Duration::from_secs(10)))
            .map_err(socket_error("setsockopt"))?;
        Ok(Self { fd, seq: 1, buffer: Vec::new() })
    }

    /// Frees the receive buffer, to save memory on a long-lived socket that is rarely used.
    pub fn release_buffer(&mut self) {
        self.buffer = Vec::new();
    }

    /// Sends a request and waits for the kernel's acknowledgment.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Refused`] if the kernel rejects the request. Also fails on a socket error, a
    /// 10-second timeout or a malformed response.
    pub fn request(&mut self, mut message: Message) -> Result<(), Error> {
        let seq = self.next_seq();
        message.seal(seq, ACK);
        self.send(&message.bytes)?;
        let mut verdict = None;
        while verdict.is_none() {
            self.receive(&message.operation, |kind, got, payload| {
                if got == seq && kind == NLMSG_ERROR {
                    verdict = Some(error_of(payload));
                }
            })?;
        }
        match verdict.flatten() {
            None => Ok(()),
            Some(errno) => Err(Error::Refused { operation: message.operation, errno }),
        }
    }

    /// Sends independent requests in as few system calls as possible. Returns one error for each request that
    /// the kernel rejected, in request order. A rejected request does not affect the other requests.
    ///
    /// # Errors
    ///
    /// Fails on a socket error, a timeout or a malformed response.
    pub fn batch(&mut self, messages: Batch) -> Result<Vec<Error>, Error> {
        let mut refused = Vec::new();
        let mut rest = messages.into_iter().peekable();
        while rest.peek().is_some() {
            let mut chunk: Vec<Message> = Vec::new();
            let mut size = 0;
            while let Some(next) = rest.peek() {
                if !chunk.is_empty() && size + next.size() > CHUNK {
                    break;
                }
                size += next.size();
                chunk.extend(rest.next());
            }
            self.send_chunk(chunk, &mut refused)?;
        }
        Ok(refused)
    }

    fn send_chunk(&mut self, mut chunk: Vec<Message>, refused: &mut Vec<Error>) -> Result<(), Error> {
        let first = self.seq;
        let last_index = chunk.len() - 1;
        let mut bytes = Vec::new();
        for (index, message) in chunk.iter_mut().enumerate() {
            let seq = self.next_seq();
            message.seal(seq, if index == last_index { ACK } else { 0 });
            bytes.extend_from_slice(&message.bytes);
        }
        self.send(&bytes)?;
        let mut done = false;
        while !done {
            self.receive("a batch", |kind, seq, payload| {
                let index = seq.wrapping_sub(first) as usize;
                if kind != NLMSG_ERROR || index > last_index {
                    return;
                }
                if let Some(errno) = error_of(payload) {
                    refused.push(Error::Refused { operation: chunk[index].operation.clone(), errno });
                }
                done = done || index == last_index;
            })?;
        }
        Ok(())
    }

    /// Sends an atomic nf_tables transaction. `messages` must include the begin and end markers.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Refused`] for the first rejected message, in which case nothing is applied. Also
    /// fails on a socket error, a timeout or a malformed response.
    pub fn transaction(&mut self, mut messages: Vec<Message>) -> Result<(), Error> {
        let first = self.seq;
        let mut bytes = Vec::with_capacity(messages.iter().map(Message::size).sum());
        // The kernel never acknowledges the batch begin and end markers, so wait for the last request's ACK.
        let last = messages.len().saturating_sub(2);
        for (index, message) in messages.iter_mut().enumerate() {
            let seq = self.next_seq();
            message.seal(seq, if index == last { ACK } else { 0 });
            bytes.extend_from_slice(&message.bytes);
        }
        self.send(&bytes)?;
        let mut refused = None;
        let mut done = false;
        while !done {
            self.receive("an nf_tables transaction", |kind, seq, payload| {
                let index = seq.wrapping_sub(first) as usize;
                if kind != NLMSG_ERROR || index >= messages.len() {
                    return;
                }
                if let Some(errno) = error_of(payload)
                    && refused.is_none()
                {
                    refused = Some(Error::Refused { operation: messages[index].operation.clone(), errno });
                }
                // A failed commit (`EINTR`, `EAGAIN`) is reported on the begin marker, and no further
                // responses follow.
                done = done || index >= last || index == 0;
            })?;
        }
        match refused {
            None => Ok(()),
            Some(error) => {
                self.drain();
                Err(error)
            }
        }
    }

    /// Sends a dump request and calls `each` with the type and payload of every response message.
    ///
    /// # Errors
    ///
    /// Fails if the kernel rejects the request, or on a socket error, a timeout or a malformed response.
    pub fn dump(&mut self, message: Message, each: impl FnMut(u16, &[u8])) -> Result<(), Error> {
        self.query(message, DUMP, each)
    }

    /// Requests a single object and calls `each` with the response's type and payload.
    ///
    /// # Errors
    ///
    /// Fails if the object does not exist or the request is otherwise rejected, or on a socket error, a
    /// timeout or a malformed response.
    pub fn get(&mut self, message: Message, each: impl FnMut(u16, &[u8])) -> Result<(), Error> {
        self.query(message, ACK, each)
    }

    fn query(
        &mut self,
        mut message: Message,
        flags: u16,
        mut each: impl FnMut(u16, &[u8]),
    ) -> Result<(), Error> {
        let seq = self.next_seq();
        message.seal(seq, flags);
        self.send(&message.bytes)?;
        let mut end = None;
        while end.is_none() {
            self.receive(&message.operation, |kind, got, payload| {
                if got != seq || end.is_some() {
                    return;
                }
                match kind {
                    NLMSG_ERROR | NLMSG_DONE => end = Some(error_of(payload)),
                    _ => each(kind, payload),
                }
            })?;
        }
        match end.flatten() {
            None => Ok(()),
            Some(errno) => Err(Error::Refused { operation: message.operation, errno }),
        }
    }

    /// Sends a message without waiting for a response.
    pub(crate) fn send_no_ack(&mut self, mut message: Message) -> Result<(), Error> {
        message.seal(self.next_seq(), 0);
        self.send(&message.bytes)
    }

    /// Reads one kernel notification without blocking, and passes its type and payload to `read`. Returns
    /// `false` if none is queued.
    pub(crate) fn read_notification(&mut self, read: impl FnOnce(u16, &[u8])) -> Result<bool, Error> {
        // A notification may contain a full-size packet in addition to its other attributes.
        self.buffer.resize(2 * RECV_BUFFER_SIZE, 0);
        match rustix::net::recv(&self.fd, self.buffer.as_mut_slice(), RecvFlags::DONTWAIT) {
            Ok((length, _)) if length >= HEADER => {
                read(u16::from_ne_bytes([self.buffer[4], self.buffer[5]]), &self.buffer[HEADER..length]);
                Ok(true)
            }
            // `ENOBUFS` means that some notifications were dropped, but others are still queued.
            Ok(_) | Err(Errno::NOBUFS | Errno::INTR) => Ok(true),
            Err(Errno::AGAIN) => Ok(false),
            Err(errno) => Err(socket_error("recv")(errno)),
        }
    }

    fn next_seq(&mut self) -> u32 {
        let seq = self.seq;
        self.seq = self.seq.wrapping_add(1);
        seq
    }

    fn send(&self, bytes: &[u8]) -> Result<(), Error> {
        rustix::net::send(&self.fd, bytes, SendFlags::empty()).map_err(socket_error("send"))?;
        Ok(())
    }

    /// Discards the remaining responses to a failed transaction.
    fn drain(&mut self) {
        self.buffer.resize(RECV_BUFFER_SIZE, 0);
        while let Ok((read, _)) = rustix::net::recv(&self.fd, self.buffer.as_mut_slice(), RecvFlags::DONTWAIT)
        {
            if read == 0 {
                break;
            }
        }
    }

    fn receive(&mut self, operation: &str, mut each: impl FnMut(u16, u32, &[u8])) -> Result<(), Error> {
        // Skip zeroing the buffer, because most responses use only a small part of it.
        self.buffer.clear();
        self.buffer.reserve(RECV_BUFFER_SIZE);
        let (read, whole) = loop {
            match rustix::net::recv(
                &self.fd,
                rustix::buffer::spare_capacity(&mut self.buffer),
                RecvFlags::TRUNC,
            ) {
                Err(Errno::INTR) => {}
                other => break other.map_err(socket_error("recv"))?,
            }
        };
        if whole > read {
            return Err(Error::Malformed { operation: operation.to_owned() });
        }
        let mut rest = &self.buffer[..read];
        while rest.len() >= HEADER {
            let len = u32::from_ne_bytes([rest[0], rest[1], rest[2], rest[3]]) as usize;
            if len < HEADER || len > rest.len() {
                return Err(Error::Malformed { operation: operation.to_owned() });
            }
            let kind = u16::from_ne_bytes([rest[4], rest[5]]);
            let seq = u32::from_ne_bytes([rest[8], rest[9], rest[10], rest[11]]);
            each(kind, seq, &rest[HEADER..len]);
            rest = &rest[len.next_multiple_of(4).min(rest.len())..];
        }
        Ok(())
    }
}

fn socket_error(operation: &'static str) -> impl FnOnce(Errno) -> Error {
    move |errno| Error::Socket { operation, source: errno.into() }
}

/// Extracts the error number from an `NLMSG_ERROR` or `NLMSG_DONE` payload. `None` means success.
fn error_of(payload: &[u8]) -> Option<Errno> {
    let code = payload.get(..4).map_or(0, |b| i32::from_ne_bytes([b[0], b[1], b[2], b[3]]));
    (code < 0).then(|| Errno::from_raw_os_error(-code))
}

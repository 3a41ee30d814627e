//! Synchronization socket between the runtime and the container's init process. Each setup step is one
//! packet, which may carry a file descriptor.

use std::{
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType,
};

use crate::error::Failure;

/// A message from the init process or the intermediate stage process to the runtime.
#[derive(Debug)]
pub enum FromInit {
    /// The container's namespaces have been created. Init is waiting for the runtime to run its hooks.
    AwaitHooks,
    /// The intermediate process has created a user namespace and is waiting for the runtime to write the UID
    /// and GID mappings.
    AwaitIds,
    /// The intermediate process has created a time namespace and is waiting for the runtime to write the
    /// clock offsets.
    AwaitOffsets,
    /// Init has opened the source of an ID-mapped mount and is waiting for the runtime to apply the mappings.
    AwaitMountIds(OwnedFd),
    /// The intermediate process has spawned the container's init process.
    FirstProcess {
        /// PID of the init process in the runtime's PID namespace.
        pid: i32,
        /// A pidfd for the init process.
        pidfd: OwnedFd,
    },
    /// The seccomp filter is installed. Carries the listener file descriptor for the seccomp agent.
    Listener(OwnedFd),
    /// The process is ready to start. Carries the PTY master if it has a terminal.
    Ready(Option<OwnedFd>),
    /// Setup failed, and the process is about to exit.
    Failed(Failure),
}

/// A message from the runtime to the init process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ToInit {
    /// The UID and GID mappings have been written.
    IdsMapped = b'm' as isize,
    /// The time namespace offsets have been written.
    OffsetsSet = b'o' as isize,
    /// The cgroups exist.
    CgroupsReady = b'c' as isize,
    /// The hooks have run.
    HooksDone = b'h' as isize,
    /// Execute the container's command.
    Start = b's' as isize,
}

/// One end of the synchronization socket.
#[derive(Debug)]
pub struct Channel {
    fd: OwnedFd,
}

/// Maximum packet size in bytes. Longer error messages are truncated.
const MAX_PACKET_LEN: usize = 16 * 1024;

impl Channel {
    /// Creates a connected pair of channels.
    ///
    /// # Errors
    ///
    /// Fails if socketpair(2) fails, for example at the file descriptor limit.
    pub fn pair() -> io::Result<(Channel, Channel)> {
        let (a, b) =
            rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        Ok((Channel { fd: a }, Channel { fd: b }))
    }

    /// Sends a message to the init process.
    ///
    /// # Errors
    ///
    /// Fails if the peer has closed the channel.
    pub fn notify(&self, message: ToInit) -> io::Result<()> {
        rustix::net::send(&self.fd, &[message as u8], SendFlags::NOSIGNAL)?;
        Ok(())
    }

    /// Blocks until the runtime sends `message`.
    ///
    /// # Errors
    ///
    /// Returns `UnexpectedEof` if the runtime closes the channel or sends a different message, or the error
    /// from recv(2).
    pub fn expect(&self, message: ToInit) -> io::Result<()> {
        let mut byte = [0_u8; 1];
        let (length, _) = retry(|| rustix::net::recv(&self.fd, &mut byte[..], RecvFlags::empty()))?;
        if length == 1 && byte[0] == message as u8 {
            return Ok(());
        }
        Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the runtime closed the connection"))
    }

    /// Sends a message to the runtime.
    ///
    /// # Errors
    ///
    /// Fails if the runtime has closed the channel.
    pub fn report(&self, message: &FromInit) -> io::Result<()> {
        match message {
            FromInit::AwaitHooks => send(self.fd.as_fd(), b"h", None),
            FromInit::AwaitIds => send(self.fd.as_fd(), b"m", None),
            FromInit::AwaitOffsets => send(self.fd.as_fd(), b"o", None),
            FromInit::AwaitMountIds(tree) => send(self.fd.as_fd(), b"i", Some(tree.as_fd())),
            FromInit::FirstProcess { pid, pidfd } => {
                let mut packet = vec![b'p'];
                packet.extend(pid.to_ne_bytes());
                send(self.fd.as_fd(), &packet, Some(pidfd.as_fd()))
            }
            FromInit::Listener(listener) => send(self.fd.as_fd(), b"l", Some(listener.as_fd())),
            FromInit::Ready(terminal) => send(self.fd.as_fd(), b"r", terminal.as_ref().map(AsFd::as_fd)),
            FromInit::Failed(Failure { message, exit_code, errno, .. }) => {
                let errno = errno.and_then(|errno| u8::try_from(errno).ok());
                let mut packet = errno.map_or(vec![b'f'], |errno| vec![b'e', errno]);
                packet.push(u8::try_from(*exit_code).unwrap_or(125));
                packet.extend(message.bytes().take(MAX_PACKET_LEN - packet.len()));
                send(self.fd.as_fd(), &packet, None)
            }
        }
    }

    /// Receives the next message from the init process, or `None` once it has exited or called execve(2).
    ///
    /// # Errors
    ///
    /// Fails if the socket cannot be read or the packet is malformed.
    pub fn next(&self) -> io::Result<Option<FromInit>> {
        match self.answer() {
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Ok(None),
            other => other,
        }
    }

    /// Receives the next message like [`Channel::next`], but treats a connection reset as an error.
    ///
    /// # Errors
    ///
    /// Returns `ECONNRESET` if the init process exited without reading its pending messages, and
    /// `InvalidData` for a malformed packet.
    pub fn answer(&self) -> io::Result<Option<FromInit>> {
        let (packet, fd) = receive(self.fd.as_fd())?;
        Ok(match packet.split_first() {
            None => None,
            Some((b'h', _)) => Some(FromInit::AwaitHooks),
            Some((b'm', _)) => Some(FromInit::AwaitIds),
            Some((b'o', _)) => Some(FromInit::AwaitOffsets),
            Some((b'i', _)) => Some(FromInit::AwaitMountIds(fd.ok_or(io::ErrorKind::InvalidData)?)),
            Some((b'p', pid)) => {
                let (Some(pidfd), Ok(pid)) = (fd, pid.try_into().map(i32::from_ne_bytes)) else {
                    return Err(io::Error::from(io::ErrorKind::InvalidData));
                };
                Some(FromInit::FirstProcess { pid, pidfd })
            }
            Some((b'l', _)) => match fd {
                Some(listener) => Some(FromInit::Listener(listener)),
                None => return Err(io::Error::from(io::ErrorKind::InvalidData)),
            },
            Some((b'r', _)) => Some(FromInit::Ready(fd)),
            Some((b'e', [errno, rest @ ..])) => Some(failed(rest, Some((*errno).into()))),
            Some((_, rest)) => Some(failed(rest, None)),
        })
    }
}

/// Decodes a failure packet: an exit code followed by the error message.
fn failed(bytes: &[u8], errno: Option<i32>) -> FromInit {
    let (exit_code, message) = bytes.split_first().unwrap_or((&125, &[]));
    FromInit::Failed(Failure { errno, ..Failure::new(String::from_utf8_lossy(message), (*exit_code).into()) })
}

impl AsFd for Channel {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

impl From<OwnedFd> for Channel {
    fn from(fd: OwnedFd) -> Channel {
        Channel { fd }
    }
}

fn retry<T>(mut call: impl FnMut() -> rustix::io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(rustix::io::Errno::INTR) => {}
            other => return Ok(other?),
        }
    }
}

/// Sends `bytes` and an optional file descriptor over a Unix socket.
///
/// # Errors
///
/// Returns the error from sendmsg(2), such as `EPIPE` if the peer has closed the socket.
pub fn send(socket: BorrowedFd<'_>, bytes: &[u8], fd: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    let fds = fd.map(|fd| [fd]);
    if let Some(fds) = &fds {
        control.push(SendAncillaryMessage::ScmRights(fds));
    }
    retry(|| rustix::net::sendmsg(socket, &[IoSlice::new(bytes)], &mut control, SendFlags::NOSIGNAL))?;
    Ok(())
}

/// Receives a packet and an optional file descriptor. An empty packet means EOF.
///
/// # Errors
///
/// Returns the error from recvmsg(2). `ECONNRESET` means that the peer closed the socket without replying or
/// reading its pending messages.
pub fn receive(socket: BorrowedFd<'_>) -> io::Result<(Vec<u8>, Option<OwnedFd>)> {
    match receive_once(socket) {
        // The peer closed the socket with unread messages. The kernel reports this once, ahead of any
        // messages that the peer had already sent, so read again.
        Err(error) if error.kind() == io::ErrorKind::ConnectionReset => match receive_once(socket) {
            Ok((bytes, _)) if bytes.is_empty() => Err(error),
            other => other,
        },
        other => other,
    }
}

fn receive_once(socket: BorrowedFd<'_>) -> io::Result<(Vec<u8>, Option<OwnedFd>)> {
    let mut bytes = vec![0_u8; MAX_PACKET_LEN];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let received = retry(|| {
        rustix::net::recvmsg(
            socket,
            &mut [IoSliceMut::new(&mut bytes)],
            &mut control,
            RecvFlags::CMSG_CLOEXEC,
        )
    })?;
    bytes.truncate(received.bytes);
    let mut fd = None;
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(fds) = message {
            fd = fds.into_iter().next();
        }
    }
    Ok((bytes, fd))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_and_descriptors_cross() {
        let (runtime, init) = Channel::pair().unwrap();
        runtime.notify(ToInit::Start).unwrap();
        init.expect(ToInit::Start).unwrap();
        let file = std::fs::File::open("/dev/null").unwrap();
        init.report(&FromInit::Ready(Some(file.into()))).unwrap();
        assert!(matches!(runtime.next().unwrap(), Some(FromInit::Ready(Some(_)))));
        let failure = Failure { errno: Some(2), ..Failure::new("m", 127) };
        init.report(&FromInit::Failed(failure.clone())).unwrap();
        drop(init);
        let Some(FromInit::Failed(heard)) = runtime.next().unwrap() else { panic!() };
        assert_eq!(heard, failure);
        assert!(runtime.next().unwrap().is_none());
    }

    #[test]
    fn last_words_are_heard_although_the_speaker_did_not_listen() {
        let (runtime, init) = Channel::pair().unwrap();
        runtime.notify(ToInit::CgroupsReady).unwrap();
        init.report(&FromInit::Failed(Failure::new("last", 126))).unwrap();
        drop(init);
        assert!(matches!(
            runtime.next().unwrap(),
            Some(FromInit::Failed(Failure { exit_code: 126, errno: None, .. }))
        ));
        assert!(runtime.next().unwrap().is_none());
    }

    #[test]
    fn the_end_of_the_runtime_is_an_error_for_the_first_process() {
        let (runtime, init) = Channel::pair().unwrap();
        drop(runtime);
        assert!(init.expect(ToInit::Start).is_err());
    }
}

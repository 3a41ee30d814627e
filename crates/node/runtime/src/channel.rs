//! The socket between the runtime and the container's first process: one packet for each step, with
//! descriptors.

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

/// What the first process tells.
#[derive(Debug)]
pub enum FromInit {
    /// The namespaces exist. Hooks on the runtime's side may run now.
    AwaitHooks,
    /// The stage has a new user namespace, and waits for its id maps.
    AwaitIds,
    /// The stage has a new time namespace, and waits for its offsets.
    AwaitOffsets,
    /// The stage has made the first process.
    FirstProcess {
        /// Its id in the runtime's pid namespace.
        pid: i32,
        /// Its pidfd.
        pidfd: OwnedFd,
    },
    /// The filter is in force. Its listener is attached, for the agent.
    Listener(OwnedFd),
    /// Everything is ready for the start. The master of the terminal is attached if there is one.
    Ready(Option<OwnedFd>),
    /// It could not go on.
    Failed(Failure),
}

/// What the runtime tells the first process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ToInit {
    /// The id maps are written.
    IdsMapped = b'm' as isize,
    /// The offsets of the time namespace are written.
    OffsetsSet = b'o' as isize,
    /// The cgroups exist.
    CgroupsReady = b'c' as isize,
    /// The hooks have run.
    HooksDone = b'h' as isize,
    /// Run the program.
    Start = b's' as isize,
}

/// One end.
#[derive(Debug)]
pub struct Channel {
    fd: OwnedFd,
}

/// Longest packet. A longer chain of causes is cut.
const MAX_PACKET_LEN: usize = 16 * 1024;

impl Channel {
    /// Both ends.
    pub fn pair() -> io::Result<(Channel, Channel)> {
        let (a, b) =
            rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        Ok((Channel { fd: a }, Channel { fd: b }))
    }

    /// Tells the first process.
    pub fn notify(&self, message: ToInit) -> io::Result<()> {
        rustix::net::send(&self.fd, &[message as u8], SendFlags::NOSIGNAL)?;
        Ok(())
    }

    /// Waits for one message of the runtime. The end of the connection is an error, because then nobody waits
    /// for this process any more.
    pub fn expect(&self, message: ToInit) -> io::Result<()> {
        let mut byte = [0_u8; 1];
        let (length, _) = retry(|| rustix::net::recv(&self.fd, &mut byte[..], RecvFlags::empty()))?;
        if length == 1 && byte[0] == message as u8 {
            return Ok(());
        }
        Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the runtime went away"))
    }

    /// Tells the runtime.
    pub fn report(&self, message: &FromInit) -> io::Result<()> {
        match message {
            FromInit::AwaitHooks => send(self.fd.as_fd(), b"h", None),
            FromInit::AwaitIds => send(self.fd.as_fd(), b"m", None),
            FromInit::AwaitOffsets => send(self.fd.as_fd(), b"o", None),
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

    /// The next message of the first process; none if it has ended or has become the user's program.
    pub fn next(&self) -> io::Result<Option<FromInit>> {
        match self.answer() {
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Ok(None),
            other => other,
        }
    }

    /// As [`Channel::next`], but it is an error (ECONNRESET) if the first process ended before it read its
    /// messages.
    pub fn answer(&self) -> io::Result<Option<FromInit>> {
        let (packet, fd) = receive(self.fd.as_fd())?;
        Ok(match packet.split_first() {
            None => None,
            Some((b'h', _)) => Some(FromInit::AwaitHooks),
            Some((b'm', _)) => Some(FromInit::AwaitIds),
            Some((b'o', _)) => Some(FromInit::AwaitOffsets),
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

/// Reads an exit code and a message.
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

/// Sends bytes with at most one descriptor.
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

/// Receives bytes with at most one descriptor; no bytes at the end. ECONNRESET means that the other end was
/// closed without an answer, before it read what it was sent.
pub fn receive(socket: BorrowedFd<'_>) -> io::Result<(Vec<u8>, Option<OwnedFd>)> {
    match receive_once(socket) {
        // The other end was closed with unread messages. The kernel reports that once, before the other end's
        // earlier messages, which are still here.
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

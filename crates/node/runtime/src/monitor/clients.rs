//! Attach clients: input framing, output buffering and disconnection of slow clients.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    time::{Duration, Instant},
};

use gantry_linux::process;
use rustix::io::Errno;

use super::frame::{self, CLIENT_BUFFER, Frame, FrameKind, MAX_PAYLOAD, SLOW_CLIENT_SECONDS, Subscription};

/// Identifies a client for the lifetime of its connection.
pub type ClientId = u64;

/// A connection to the attach socket.
#[derive(Debug)]
pub struct Client {
    /// ID that is unique within this monitor.
    pub id: ClientId,
    socket: OwnedFd,
    received: Vec<u8>,
    /// Output buffer. The first `sent` bytes have already been sent.
    waiting: Vec<u8>,
    sent: usize,
    wanted: Option<Subscription>,
    full_since: Option<Instant>,
    /// Whether the client has closed its write side.
    pub ended: bool,
    /// Whether the client is disconnected and awaiting removal.
    pub gone: bool,
}

/// Maximum capacity, in bytes, that an empty buffer retains.
const MAX_IDLE_CAPACITY: usize = 16 * 1024;

impl Client {
    fn new(id: ClientId, socket: OwnedFd) -> Client {
        Client {
            id,
            socket,
            received: Vec::new(),
            waiting: Vec::new(),
            sent: 0,
            wanted: None,
            full_since: None,
            ended: false,
            gone: false,
        }
    }

    fn unsent(&self) -> usize {
        self.waiting.len() - self.sent
    }

    /// Returns whether the client has unsent output.
    pub fn has_waiting(&self) -> bool {
        self.unsent() > 0
    }

    /// Returns whether the output buffer is over its limit.
    fn is_full(&self) -> bool {
        !self.gone && self.unsent() > CLIENT_BUFFER
    }

    /// Returns whether this client is exempt from the slow-client timeout. If an exempt client stops reading,
    /// the container's output stays blocked until the client resumes.
    fn is_own(&self) -> bool {
        self.wanted.is_some_and(|wanted| wanted.has(Subscription::BLOCKING))
    }

    /// Returns the client's socket.
    pub fn fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    /// Reads available data and returns the complete frames.
    pub fn receive(&mut self) -> Vec<Frame> {
        let mut frames = Vec::new();
        let mut buffer = [0_u8; 4096];
        while !self.ended && !self.gone {
            match rustix::io::read(&self.socket, &mut buffer) {
                Ok(0) => self.ended = true,
                Ok(length) => self.received.extend_from_slice(&buffer[..length]),
                Err(Errno::AGAIN) => break,
                Err(Errno::INTR) => continue,
                Err(_) => self.gone = true,
            }
            loop {
                match frame::take_frame(&mut self.received) {
                    Ok(Some(frame)) => frames.push(frame),
                    Ok(None) => break,
                    // The stream cannot be resynchronized after an invalid frame.
                    Err(_) => {
                        self.gone = true;
                        break;
                    }
                }
            }
            // Bound the memory used by input that the container has not read yet.
            if frames.iter().map(|frame| frame.payload.len()).sum::<usize>() >= MAX_PAYLOAD {
                break;
            }
        }
        if self.received.is_empty() && self.received.capacity() > MAX_IDLE_CAPACITY {
            self.received = Vec::new();
        }
        frames
    }

    /// Marks the client for removal if it has closed its write side and is not subscribed to any output.
    pub fn leave_if_idle(&mut self) {
        self.gone |= self.ended && self.wanted.is_none();
    }

    /// Marks the client for removal after a hangup.
    pub fn hang_up(&mut self) {
        self.gone = true;
    }

    /// Sets the client's subscription.
    pub fn subscribe(&mut self, wanted: Subscription) {
        self.wanted = Some(wanted);
    }

    /// Sends as much buffered output as possible without blocking.
    pub fn flush(&mut self) {
        while self.has_waiting() && !self.gone {
            let flags = rustix::net::SendFlags::NOSIGNAL | rustix::net::SendFlags::DONTWAIT;
            match rustix::net::send(&self.socket, &self.waiting[self.sent..], flags) {
                Ok(length) => self.sent += length,
                Err(Errno::AGAIN) => break,
                Err(Errno::INTR) => {}
                Err(_) => self.gone = true,
            }
        }
        if !self.has_waiting() {
            self.waiting.clear();
            self.sent = 0;
            if self.waiting.capacity() > MAX_IDLE_CAPACITY {
                self.waiting = Vec::new();
            }
        } else if self.sent > CLIENT_BUFFER {
            self.waiting.drain(..self.sent);
            self.sent = 0;
        }
        if !self.is_full() {
            self.full_since = None;
        }
    }

    fn send(&mut self, kind: FrameKind, payload: &[u8]) {
        self.waiting.extend_from_slice(&frame::header(kind, payload.len()));
        self.waiting.extend_from_slice(payload);
        self.flush();
        if self.is_full() && self.full_since.is_none() {
            self.full_since = Some(Instant::now());
        }
    }
}

/// The set of attached clients.
#[derive(Debug, Default)]
pub struct Clients {
    list: Vec<Client>,
    last: ClientId,
}

impl Clients {
    /// Accepts all pending connections.
    pub fn accept(&mut self, listener: BorrowedFd<'_>) {
        use rustix::net::{SocketFlags, accept_with};
        loop {
            match accept_with(listener, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK) {
                Ok(socket) => {
                    self.last += 1;
                    self.list.push(Client::new(self.last, socket));
                }
                Err(Errno::INTR | Errno::CONNABORTED) => {}
                // Either the backlog is empty or file descriptors are exhausted, in which case connections
                // stay queued.
                Err(_) => return,
            }
        }
    }

    /// Iterates over the clients.
    pub fn iter(&self) -> std::slice::Iter<'_, Client> {
        self.list.iter()
    }

    /// Iterates mutably over the clients.
    pub fn iter_mut(&mut self) -> std::slice::IterMut<'_, Client> {
        self.list.iter_mut()
    }

    /// Sends a frame to every client subscribed to its kind.
    pub fn broadcast(&mut self, kind: FrameKind, payload: &[u8]) {
        let needed = match kind {
            FrameKind::Stdout => Subscription::STDOUT,
            FrameKind::Stderr => Subscription::STDERR,
            _ => Subscription::EXIT,
        };
        for client in &mut self.list {
            if client.wanted.is_some_and(|wanted| wanted.has(needed)) && !client.gone {
                client.send(kind, payload);
            }
        }
    }

    /// Returns whether reading the container's output must pause because a client's buffer is full.
    pub fn hold_output(&self) -> bool {
        self.list.iter().any(Client::is_full)
    }

    /// Disconnects clients whose buffers have been full for too long. Clients with [`Subscription::BLOCKING`]
    /// are exempt. If another client could still time out, returns the time until the earliest timeout.
    pub fn give_up_slow(&mut self, now: Instant) -> Option<Duration> {
        let timeout = Duration::from_secs(SLOW_CLIENT_SECONDS);
        let mut next: Option<Duration> = None;
        for client in self.list.iter_mut().filter(|client| !client.gone && !client.is_own()) {
            let Some(since) = client.full_since else { continue };
            let waited = now.saturating_duration_since(since);
            if waited >= timeout {
                client.gone = true;
            } else {
                let left = timeout - waited;
                next = Some(next.map_or(left, |other| other.min(left)));
            }
        }
        next
    }

    /// Removes disconnected clients and returns their IDs.
    pub fn forget_gone(&mut self) -> Vec<ClientId> {
        let gone = self.list.iter().filter(|client| client.gone).map(|client| client.id).collect();
        let held_much =
            self.list.iter().any(|client| client.gone && client.waiting.capacity() > MAX_IDLE_CAPACITY);
        self.list.retain(|client| !client.gone);
        if held_much {
            process::trim_heap();
        }
        gone
    }

    /// Removes a client from the list, and returns its socket.
    pub fn take(&mut self, id: ClientId) -> Option<OwnedFd> {
        let index = self.list.iter().position(|client| client.id == id)?;
        Some(self.list.remove(index).socket)
    }

    /// Blocks until every client has either received its buffered output or disconnected. No timeout is
    /// needed, because the container has already exited and a slow client can no longer stall it.
    pub fn flush_all(&mut self) -> io::Result<()> {
        use rustix::event::{PollFd, PollFlags, poll};
        loop {
            self.list.iter_mut().for_each(Client::flush);
            let mut fds: Vec<PollFd<'_>> = self
                .list
                .iter()
                .filter(|client| client.has_waiting() && !client.gone)
                .map(|client| PollFd::from_borrowed_fd(client.fd(), PollFlags::OUT))
                .collect();
            if fds.is_empty() {
                return Ok(());
            }
            match poll(&mut fds, None) {
                Ok(_) | Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::net::{AddressFamily, SocketFlags, SocketType, socketpair};

    fn pair() -> (Clients, OwnedFd) {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let (ours, theirs) = socketpair(AddressFamily::UNIX, SocketType::STREAM, flags, None).unwrap();
        (Clients { list: vec![Client::new(1, ours)], last: 1 }, theirs)
    }

    #[test]
    fn nothing_is_sent_before_a_subscription() {
        let (mut clients, theirs) = pair();
        clients.broadcast(FrameKind::Stdout, b"early");
        rustix::io::write(&theirs, &frame::encode_subscribe(Subscription::STDERR)).unwrap();
        let client = clients.iter_mut().next().unwrap();
        let frames = client.receive();
        assert_eq!(frames[0].kind, FrameKind::Subscribe);
        client.subscribe(Subscription(frames[0].payload[0]));
        clients.broadcast(FrameKind::Stdout, b"not wanted");
        clients.broadcast(FrameKind::Stderr, b"wanted");
        let mut buffer = [0; 64];
        let length = rustix::io::read(&theirs, &mut buffer).unwrap();
        assert_eq!(&buffer[..length], frame::encode(FrameKind::Stderr, b"wanted"));
    }

    #[test]
    fn a_client_that_does_not_read_holds_output_and_is_then_given_up() {
        let (mut clients, _theirs) = pair();
        clients.list[0].subscribe(Subscription::ALL);
        let block = vec![0; 32 * 1024];
        for _ in 0..40 {
            clients.broadcast(FrameKind::Stdout, &block);
        }
        assert!(clients.hold_output());
        let now = Instant::now();
        assert!(clients.give_up_slow(now).is_some());
        assert_eq!(clients.give_up_slow(now + Duration::from_secs(SLOW_CLIENT_SECONDS + 1)), None);
        assert!(!clients.hold_output());
        assert_eq!(clients.forget_gone(), [1]);
    }

    #[test]
    fn the_programs_own_client_is_waited_for_without_end() {
        let (mut clients, theirs) = pair();
        clients.list[0].subscribe(Subscription::ALL.with(Subscription::BLOCKING));
        let block = vec![0; 32 * 1024];
        while !clients.hold_output() {
            clients.broadcast(FrameKind::Stdout, &block);
        }
        assert_eq!(clients.give_up_slow(Instant::now() + Duration::from_secs(1_000_000)), None);
        assert!(clients.hold_output() && clients.forget_gone().is_empty());
        // Hanging up unblocks the output.
        drop(theirs);
        clients.list[0].flush();
        assert!(!clients.hold_output());
        assert_eq!(clients.forget_gone(), [1]);
    }

    #[test]
    fn a_client_that_does_not_speak_the_protocol_is_gone() {
        let (mut clients, theirs) = pair();
        rustix::io::write(&theirs, b"GET / HTTP/1.1\r\n").unwrap();
        assert!(clients.list[0].receive().is_empty());
        assert!(clients.list[0].gone);
    }
}

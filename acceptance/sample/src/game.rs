//! A sample game server whose in-memory counter and open WebSockets survive a live update
//! (docs/guides/live-updates.md).
//!
//! Every WebSocket message and HTTP request increments the counter. The server inherits its sockets from
//! Gantry: one for HTTP and an optional second one for UDP.

mod client;
mod handover;
mod websocket;

use client::{Action, Client};
use gantry_linux::process::{SignalFd, inherited_fd};
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::process::Signal;
use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::net::{TcpListener, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};

/// The state handed over to the next version.
#[derive(Default)]
struct GameState {
    counter: u64,
    clients: HashMap<RawFd, Client>,
}

struct Server {
    world: GameState,
    version: String,
    epoll: OwnedFd,
    signals: SignalFd,
    /// The HTTP listener, or `None` once shutdown has been requested.
    listener: Option<TcpListener>,
    datagrams: Option<UdpSocket>,
}

/// Serves until shutdown is requested or a successor takes over.
pub fn serve() -> io::Result<()> {
    let number = |name: &str| std::env::var(name).ok()?.parse::<u32>().ok();
    let count = number("LISTEN_FDS").filter(|_| number("LISTEN_PID") == Some(std::process::id()));
    let count = count.ok_or_else(|| io::Error::other("it has no sockets: set the label gantry.sockets"))?;
    let listener = TcpListener::from(inherited_fd(3)?);
    let datagrams = (count > 1).then(|| inherited_fd(4).map(UdpSocket::from)).transpose()?;
    // Another version shares these sockets and may consume an event first.
    listener.set_nonblocking(true)?;
    datagrams.iter().try_for_each(|socket| socket.set_nonblocking(true))?;
    let signals = SignalFd::new(&[Signal::TERM.as_raw(), Signal::USR1.as_raw()])?;
    let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    [listener.as_fd(), signals.as_fd()].into_iter().try_for_each(|fd| watch(&epoll, fd))?;
    datagrams.iter().try_for_each(|socket| watch(&epoll, socket))?;
    // This must be the last fallible step: once it succeeds, the old version exits.
    let world = handover::take(|client| watch(&epoll, &client.stream))?;
    let version = std::env::var("VERSION").unwrap_or_else(|_| "1".to_owned());
    Server { world, version, epoll, signals, listener: Some(listener), datagrams }.run()
}

fn watch(epoll: &OwnedFd, fd: impl AsFd) -> io::Result<()> {
    let data = EventData::new_u64(fd.as_fd().as_raw_fd().unsigned_abs().into());
    Ok(epoll::add(epoll, fd, data, EventFlags::IN)?)
}

impl Server {
    fn run(mut self) -> io::Result<()> {
        let mut events = Vec::with_capacity(1024);
        // During shutdown, finish the requests that were already accepted.
        while self.listener.is_some() || self.world.clients.values().any(|client| client.moves.is_none()) {
            events.clear();
            rustix::io::retry_on_intr(|| epoll::wait(&self.epoll, spare_capacity(&mut events), None))?;
            let mut is_asked = false;
            for event in &events {
                is_asked |= self.handle_client(RawFd::try_from(event.data.u64()).unwrap_or(-1))?;
            }
            if is_asked && handover::give(&self.world) {
                break;
            }
        }
        Ok(())
    }

    /// Handles an event on `fd`. Returns whether a handover was requested.
    fn handle_client(&mut self, fd: RawFd) -> io::Result<bool> {
        if let Some(client) = self.world.clients.get_mut(&fd) {
            let wish = client.handle_input(&mut self.world.counter, &self.version).unwrap_or(Action::Leave);
            if wish != Action::Stay {
                // A failed successor may still hold a duplicate, so closing alone would not remove it from
                // epoll.
                epoll::delete(&self.epoll, &client.stream)?;
                self.world.clients.remove(&fd);
            }
            return Ok(wish == Action::HandOver);
        }
        if fd == self.signals.as_fd().as_raw_fd() {
            let signal = self.signals.next()?;
            if signal == Some(Signal::TERM.as_raw()) {
                self.listener.take().iter().try_for_each(|listener| epoll::delete(&self.epoll, listener))?;
            }
            return Ok(signal == Some(Signal::USR1.as_raw()));
        }
        match &self.datagrams {
            Some(socket) if socket.as_raw_fd() == fd => {
                if let Ok((_, from)) = socket.recv_from(&mut [0; 64]) {
                    let _lost = socket.send_to(format!("version={}", self.version).as_bytes(), from);
                }
            }
            _ => self.accept()?,
        }
        Ok(false)
    }

    fn accept(&mut self) -> io::Result<()> {
        let stream = match self.listener.as_ref().map(TcpListener::accept) {
            Some(Ok((stream, _))) => stream,
            Some(Err(e)) if !matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::ConnectionAborted) => {
                return Err(e);
            }
            _ => return Ok(()),
        };
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
        watch(&self.epoll, &stream)?;
        self.world.clients.insert(stream.as_raw_fd(), Client { stream, moves: None, input: Vec::new() });
        Ok(())
    }
}

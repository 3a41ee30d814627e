//! A server like that of a game: a counter in memory, and players with open WebSockets. Both go on through an update
//! (docs/handover.md).
//!
//! Each message of a player, and each other request, adds one to the counter. The program gets its sockets from Gantry: the
//! first for HTTP, and perhaps a second one for datagrams.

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

/// All that the next version gets.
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
    /// `None` after the request to stop.
    listener: Option<TcpListener>,
    datagrams: Option<UdpSocket>,
}

/// Serves until it is told to stop, or until its successor has taken over.
pub fn serve() -> io::Result<()> {
    let number = |name: &str| std::env::var(name).ok()?.parse::<u32>().ok();
    let count = number("LISTEN_FDS").filter(|_| number("LISTEN_PID") == Some(std::process::id()));
    let count = count.ok_or_else(|| io::Error::other("it has no sockets: set the label gantry.sockets"))?;
    let listener = TcpListener::from(inherited_fd(3)?);
    let datagrams = (count > 1).then(|| inherited_fd(4).map(UdpSocket::from)).transpose()?;
    // Another version may take what has woken this one.
    listener.set_nonblocking(true)?;
    datagrams.iter().try_for_each(|socket| socket.set_nonblocking(true))?;
    let signals = SignalFd::new(&[Signal::TERM.as_raw(), Signal::USR1.as_raw()])?;
    let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    [listener.as_fd(), signals.as_fd()].into_iter().try_for_each(|fd| watch(&epoll, fd))?;
    datagrams.iter().try_for_each(|socket| watch(&epoll, socket))?;
    // All that can fail comes before this, or within it: afterwards the old version is gone.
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
        // A server that stops answers the requests that it has accepted.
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

    /// Attends to one descriptor. Returns whether the program is asked to hand over.
    fn handle_client(&mut self, fd: RawFd) -> io::Result<bool> {
        if let Some(client) = self.world.clients.get_mut(&fd) {
            let wish = client.handle_input(&mut self.world.counter, &self.version).unwrap_or(Action::Leave);
            if wish != Action::Stay {
                // A successor that has failed may still have a copy, which would keep it in the epoll.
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

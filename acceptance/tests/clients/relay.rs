//! Relays a node's API over plain TCP for clients that support nothing else. The daemon itself requires TLS
//! on TCP.

use acceptance::nodes::Nodes;
use std::io;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::thread::{JoinHandle, spawn};

/// A relay that accepts connections until dropped.
pub struct Relay {
    listener: TcpListener,
    thread: Option<JoinHandle<()>>,
}

impl Relay {
    /// Listens on an address of the first node.
    pub fn start(nodes: &Nodes, address: &str) -> Self {
        let listener = nodes.listen_on(1, address);
        let accepting = listener.try_clone().unwrap_or_else(|e| panic!("copy a descriptor: {e}"));
        let socket = nodes.docker(1).socket().to_owned();
        Self { listener, thread: Some(spawn(move || serve(&accepting, &socket))) }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        // This also unblocks the thread's `accept` call.
        let _ended = rustix::net::shutdown(&self.listener, rustix::net::Shutdown::Both);
        let _joined = self.thread.take().map(JoinHandle::join);
    }
}

fn serve(listener: &TcpListener, socket: &Path) {
    while let Ok((client, _)) = listener.accept() {
        // On an error the client sees a closed connection.
        let _gone = carry(client, socket.to_owned());
    }
}

/// Copies each direction independently until EOF, because clients may half-close the connection.
fn carry(client: TcpStream, socket: PathBuf) -> io::Result<()> {
    let daemon = UnixStream::connect(socket)?;
    let (mut from_client, mut to_daemon) = (client.try_clone()?, daemon.try_clone()?);
    spawn(move || {
        let _gone = io::copy(&mut from_client, &mut to_daemon);
        to_daemon.shutdown(Shutdown::Write)
    });
    let (mut from_daemon, mut to_client) = (daemon, client);
    spawn(move || {
        let _gone = io::copy(&mut from_daemon, &mut to_client);
        to_client.shutdown(Shutdown::Write)
    });
    Ok(())
}

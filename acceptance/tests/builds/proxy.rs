//! An egress proxy for builds, because the nodes have no external connectivity.

use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread::{JoinHandle, spawn};
use std::time::Duration;

/// The allowed destinations.
const REGISTRIES: &[&str] = &[
    "deb.debian.org:80",
    "index.crates.io:443",
    "static.crates.io:443",
    "registry.npmjs.org:443",
    "pypi.org:443",
    "files.pythonhosted.org:443",
];

/// Maximum size of the request headers.
const MAX_HEAD_BYTES: usize = 1 << 16;

const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// An HTTP proxy that accepts connections until dropped. `Display` prints its URL.
pub struct Proxy {
    address: SocketAddr,
    listener: TcpListener,
    thread: Option<JoinHandle<()>>,
}

impl Proxy {
    /// Listens on an ephemeral port at `address`.
    pub fn start(address: Ipv4Addr) -> Self {
        let started = TcpListener::bind((address, 0))
            .and_then(|listener| Ok((listener.local_addr()?, listener.try_clone()?, listener)));
        let (address, accepting, listener) = started.unwrap_or_else(|e| panic!("listen on {address}: {e}"));
        Self { address, listener, thread: Some(spawn(move || serve(&accepting))) }
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "http://{}", self.address)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // This also unblocks the thread's `accept` call.
        let _ended = rustix::net::shutdown(&self.listener, rustix::net::Shutdown::Both);
        let _joined = self.thread.take().map(JoinHandle::join);
    }
}

fn serve(listener: &TcpListener) {
    while let Ok((client, _)) = listener.accept() {
        // On an error the client sees a closed connection.
        spawn(move || carry(client));
    }
}

/// Relays a connection to the registry named in its first request.
fn carry(mut client: TcpStream) -> io::Result<()> {
    client.set_read_timeout(Some(IDLE_TIMEOUT))?;
    let head = head(&mut client)?;
    let Some(registry) = registry(&head) else {
        return client.write_all(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n");
    };
    let mut server = TcpStream::connect(registry)?;
    server.set_read_timeout(Some(IDLE_TIMEOUT))?;
    if head.starts_with(b"CONNECT ") {
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
    } else {
        server.write_all(&head)?;
    }
    let (mut from_client, mut to_server) = (client.try_clone()?, server.try_clone()?);
    spawn(move || {
        let _gone = io::copy(&mut from_client, &mut to_server);
        to_server.shutdown(Shutdown::Write)
    });
    let _gone = io::copy(&mut server, &mut client);
    client.shutdown(Shutdown::Both)
}

/// Reads until the input ends with a complete header block. apt pipelines several requests.
fn head(client: &mut TcpStream) -> io::Result<Vec<u8>> {
    let (mut head, mut part) = (Vec::new(), [0; 4096]);
    while !head.ends_with(b"\r\n\r\n") {
        let length = client.read(&mut part)?;
        if length == 0 || head.len() > MAX_HEAD_BYTES {
            return Err(ErrorKind::InvalidData.into());
        }
        head.extend_from_slice(&part[..length]);
    }
    Ok(head)
}

/// Returns the allowed registry targeted by `CONNECT host:port …` or `GET http://host/path …`, if any.
fn registry(head: &[u8]) -> Option<&'static str> {
    let head = String::from_utf8_lossy(head);
    let target = head.split(' ').nth(1)?;
    let wanted = match target.strip_prefix("http://") {
        Some(rest) => format!("{}:80", rest.split('/').next()?),
        None => target.to_owned(),
    };
    REGISTRIES.iter().find(|known| **known == wanted).copied()
}

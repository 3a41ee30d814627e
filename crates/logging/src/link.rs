//! Sockets to receivers: their addresses, and how to know that they have taken some bytes.

use crate::error::Result;
use crate::line::Batch;
use gantry_images::client::Trust;
use rustix::io::Errno;
use rustix::net::{MMsgHdr, SendAncillaryBuffer, SendFlags};
use std::fmt;
use std::io::{self, IoSlice};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket, UnixDatagram, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

/// The places of the machine's own syslog.
const LOCAL: [&str; 3] = ["/dev/log", "/var/run/syslog", "/var/run/log"];
/// The most datagrams of one call. It keeps its thread for about a millisecond.
const TOGETHER: usize = 256;

/// A host and a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Host(pub String, pub u16);

impl Host {
    /// Reads `name`, `name:port`, `[v6]:port` or `:port`, which is this machine.
    pub fn parse(text: &str, default_port: Option<u16>) -> Option<Host> {
        let text = text.strip_suffix('/').unwrap_or(text);
        let (name, port) = match text.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')) {
            Some((name, port)) => (name, port.parse().ok()?),
            None => (text, default_port?),
        };
        let is_name = name.chars().all(|one| one.is_ascii_alphanumeric() || "-._".contains(one));
        let name = match name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(address) => address.parse::<Ipv6Addr>().is_ok().then_some(address)?,
            None if name.is_empty() => "127.0.0.1",
            None => is_name.then_some(name)?,
        };
        Some(Host(name.to_owned(), port))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Host(name, port) = self;
        if name.contains(':') { write!(f, "[{name}]:{port}") } else { write!(f, "{name}:{port}") }
    }
}

/// Whom to trust, and as who to appear.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Tls {
    /// Without this file, the host's authorities count.
    pub authority: Option<PathBuf>,
    /// A certificate and its key.
    pub own: Option<(PathBuf, PathBuf)>,
    /// The name in the receiver's certificate, if it is not the host's.
    pub name: Option<String>,
    pub takes_any: bool,
}

impl Tls {
    /// Reads the files. That happens for each connection, so renewed certificates are used.
    pub fn config(&self) -> Result<Arc<ClientConfig>> {
        let trust = Trust::of_files(self.authority.as_deref(), self.own.clone())?;
        Ok(if self.takes_any { trust.unverified(true)? } else { trust.verified(true)? })
    }
}

/// Where a receiver listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Address {
    Tcp(Host),
    Tls(Host, Tls),
    Udp(Host),
    Unix(PathBuf),
    Unixgram(PathBuf),
    /// The first of [`LOCAL`] that answers.
    Local,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Tcp(host) => write!(f, "tcp://{host}"),
            Address::Tls(host, _) => write!(f, "tls://{host}"),
            Address::Udp(host) => write!(f, "udp://{host}"),
            Address::Unix(path) | Address::Unixgram(path) => write!(f, "{}", path.display()),
            Address::Local => f.write_str(LOCAL[0]),
        }
    }
}

impl Address {
    pub async fn connect(&self) -> io::Result<Link> {
        match self {
            Address::Udp(host) => udp(host).await.map(Link::Udp),
            Address::Unixgram(path) => unixgram(path),
            Address::Local => local().await,
            _ => self.stream().await.map(Link::Stream),
        }
    }

    pub async fn stream(&self) -> io::Result<Stream> {
        Ok(Stream(match self {
            Address::Tcp(host) => Box::new(tcp(host).await?),
            Address::Unix(path) => Box::new(UnixStream::connect(path).await?),
            Address::Tls(host, tls) => {
                let name = ServerName::try_from(tls.name.as_ref().unwrap_or(&host.0).clone());
                let (name, socket) = (name.map_err(io::Error::other)?, tcp(host).await?);
                let connector = TlsConnector::from(tls.config().map_err(io::Error::other)?);
                let mut stream = Stream(Box::new(connector.connect(name, socket).await?));
                // In TLS 1.3 a server refuses our certificate only after the handshake. Lines must not count as taken before.
                stream.watch(Duration::from_millis(100)).await?;
                return Ok(stream);
            }
            _ => return Err(io::ErrorKind::Unsupported.into()),
        }))
    }
}

async fn tcp(host: &Host) -> io::Result<TcpStream> {
    let stream = TcpStream::connect((host.0.as_str(), host.1)).await?;
    stream.set_nodelay(true)?;
    rustix::net::sockopt::set_socket_keepalive(&stream, true)?;
    Ok(stream)
}

/// No answer tells which address of a name is right. Most receivers listen on IPv4 only, so that goes first.
async fn udp(host: &Host) -> io::Result<UdpSocket> {
    let found = tokio::net::lookup_host((host.0.as_str(), host.1)).await?.min_by_key(SocketAddr::is_ipv6);
    let target = found.ok_or_else(|| io::Error::other("the name has no address"))?;
    let own: SocketAddr =
        if target.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
    let socket = UdpSocket::bind(own).await?;
    socket.connect(target).await?;
    Ok(socket)
}

fn unixgram(path: impl AsRef<std::path::Path>) -> io::Result<Link> {
    let socket = UnixDatagram::unbound()?;
    socket.connect(path)?;
    Ok(Link::Unixgram(socket))
}

async fn local() -> io::Result<Link> {
    for path in LOCAL {
        if let Ok(link) = unixgram(path) {
            return Ok(link);
        }
        if let Ok(stream) = UnixStream::connect(path).await {
            return Ok(Link::Stream(Stream(Box::new(stream))));
        }
    }
    Err(io::Error::new(io::ErrorKind::NotFound, "no syslog listens on this machine"))
}

/// An open socket.
pub(crate) enum Link {
    Stream(Stream),
    Udp(UdpSocket),
    Unixgram(UnixDatagram),
}

impl Link {
    /// Sends messages. Returns how many of them are too large for a datagram.
    pub async fn send(&mut self, batch: &Batch) -> io::Result<u64> {
        let mut too_large = 0;
        let sent = if let Link::Udp(socket) = self { send_together(socket, batch).await? } else { 0 };
        for message in batch.messages().skip(sent) {
            let sent = match self {
                Link::Stream(stream) => return stream.send(&batch.bytes).await.map(|()| 0),
                Link::Udp(socket) => socket.send(message).await,
                Link::Unixgram(socket) => socket.send(message).await,
            };
            match sent {
                Err(error) if Errno::from_io_error(&error) == Some(Errno::MSGSIZE) => too_large += 1,
                other => drop(other?),
            }
        }
        // The kernel hears of a closed port only after a datagram has gone there.
        let refusal = if let Link::Udp(socket) = self { socket.take_error()? } else { None };
        refusal.map_or(Ok(too_large), Err)
    }
}

/// Sends the first messages of a batch, many with each call, and returns how many. It stops at the first one that makes trouble.
/// The rest must go one by one, because such a call does not tell an error after its first message (sendmmsg(2), BUGS).
async fn send_together(socket: &UdpSocket, batch: &Batch) -> io::Result<usize> {
    let (messages, mut sent) = (batch.messages().map(IoSlice::new).collect::<Vec<_>>(), 0);
    for group in messages.chunks(TOGETHER) {
        match send_group(socket, group) {
            Ok(count) if count == group.len() => sent += count,
            Ok(count) => return Ok(sent + count),
            Err(Errno::AGAIN | Errno::MSGSIZE | Errno::INTR) => break,
            Err(error) => return Err(error.into()),
        }
        tokio::task::yield_now().await;
    }
    Ok(sent)
}

fn send_group(socket: &UdpSocket, group: &[IoSlice<'_>]) -> rustix::io::Result<usize> {
    let mut controls: Vec<_> = group.iter().map(|_| SendAncillaryBuffer::default()).collect();
    let headers = group.chunks(1).zip(&mut controls).map(|(message, control)| MMsgHdr::new(message, control));
    rustix::net::sendmmsg(socket, &mut headers.collect::<Vec<_>>(), SendFlags::empty())
}

/// What bytes go over.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {
    fn socket(&self) -> BorrowedFd<'_>;
}

impl Socket for TcpStream {
    fn socket(&self) -> BorrowedFd<'_> {
        self.as_fd()
    }
}

impl Socket for UnixStream {
    fn socket(&self) -> BorrowedFd<'_> {
        self.as_fd()
    }
}

impl Socket for TlsStream<TcpStream> {
    fn socket(&self) -> BorrowedFd<'_> {
        self.get_ref().0.as_fd()
    }
}

/// A connection.
pub(crate) struct Stream(pub Box<dyn Socket>);

impl Stream {
    /// Sends bytes, and waits until the receiver's machine has confirmed all of them. What is only in our own socket would be
    /// lost with the connection. There is no time limit: a receiver that goes on later would get the lines twice.
    async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.watch(Duration::ZERO).await?;
        self.0.write_all(bytes).await?;
        self.0.flush().await?;
        let mut pause = Duration::from_millis(1);
        while gantry_linux::socket::unread_by_peer(self.0.socket())? > 0 {
            let watched = self.watch(pause).await;
            // A receiver may well close the connection after it has read everything.
            let is_closed = watched.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::UnexpectedEof);
            if !is_closed || gantry_linux::socket::unread_by_peer(self.0.socket())? > 0 {
                watched?;
            }
            pause = (pause * 2).min(Duration::from_millis(200));
        }
        // A receiver that ends without reading empties the socket, too.
        rustix::net::sockopt::socket_error(self.0.socket())?.map_err(io::Error::from)
    }

    /// Waits for some time, and fails if the connection ends. These receivers have nothing to say.
    async fn watch(&mut self, time: Duration) -> io::Result<()> {
        let mut said = [0; 512];
        let heard = tokio::select! {
            biased;
            heard = self.0.read(&mut said) => heard?,
            () = async { if !time.is_zero() { tokio::time::sleep(time).await } } => return Ok(()),
        };
        if heard == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "it has closed the connection"));
        }
        // One that talks all the time must not keep us busy.
        tokio::time::sleep(time).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(messages: &[Vec<u8>]) -> Batch {
        let mut batch = Batch::default();
        for message in messages {
            batch.put(&[message]);
            batch.end();
        }
        batch
    }

    async fn pair() -> (Link, UdpSocket) {
        let receiver = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let host = Host("127.0.0.1".to_owned(), receiver.local_addr().unwrap().port());
        (Address::Udp(host).connect().await.unwrap(), receiver)
    }

    /// Needs root for the receiver's buffer.
    #[tokio::test]
    async fn each_datagram_arrives_once_and_in_order_around_one_that_is_too_large() {
        for place in [0, 7, TOGETHER, TOGETHER + 7] {
            let (mut link, receiver) = pair().await;
            rustix::net::sockopt::set_socket_recv_buffer_size_force(&receiver, 4 << 20).unwrap();
            let mut messages: Vec<_> =
                (0..2 * TOGETHER).map(|number| number.to_string().into_bytes()).collect();
            messages[place] = vec![0; 70_000];
            assert_eq!(link.send(&batch(&messages)).await.unwrap(), 1);
            messages.remove(place);
            let mut buffer = [0; 16];
            for message in messages {
                let length = tokio::time::timeout(Duration::from_secs(20), receiver.recv(&mut buffer)).await;
                assert_eq!(buffer[..length.unwrap().unwrap()], message);
            }
        }
    }

    #[tokio::test]
    async fn a_closed_port_fails_a_batch_of_any_length() {
        for count in [1, 2, 3, TOGETHER, TOGETHER + 1] {
            let (mut link, receiver) = pair().await;
            drop(receiver);
            let error = link.send(&batch(&vec![b"line".to_vec(); count])).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused, "{count}");
        }
    }
}

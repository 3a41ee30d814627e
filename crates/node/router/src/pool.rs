//! A per-thread pool of connections to containers.

use crate::backend::{Address, Scheme};
use crate::backend_stream::BackendStream;
use crate::backend_tls::{Alpn, BackendTls, Connector, Connectors};
use crate::dial;
use crate::limits::{MAX_HEADER_BYTES, MAX_HEADER_FIELDS};
use crate::request_body::RequestBody;
use crate::table::Table;
use bytes::Bytes;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustix::net::sockopt;
use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::spawn_local;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Maximum number of idle connections per address.
const MAX_IDLE_PER_ADDRESS: usize = 256;
/// Time after which an idle connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(55);
/// Idle timeout for pooled connections to services that scale to zero. It is short because open connections
/// keep such a service running.
const SCALE_TO_ZERO_IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// A request that cannot be retried reuses a pooled connection only if the connection has been idle for less
/// than this time. The limit is short because a server may close an idle connection just as the request is
/// sent.
const MAX_IDLE_FOR_NON_RETRYABLE: Duration = Duration::from_millis(500);
/// How long to wait for a pooled connection to finish its previous exchange. If the backend responded early,
/// the connection may still be sending another client's upload.
const READY_TIMEOUT: Duration = Duration::from_millis(2);
/// Number of concurrent requests on an HTTP/2 connection, above which another one is opened. It is also
/// assumed until the server has sent its own limit (RFC 9113, section 6.5.2).
const MAX_STREAMS: u32 = 100;
/// HTTP/2 flow control window of each response, in bytes.
const STREAM_WINDOW: u32 = 1 << 20;
/// `TCP_USER_TIMEOUT` of HTTP/2 connections, whose peers never need to stop reading. It takes the place of
/// pings, to which gRPC servers respond by closing the connection.
const HTTP2_USER_TIMEOUT_MS: u32 = 60_000;

type Http1Sender = http1::SendRequest<RequestBody>;
/// The pool and each open request hold one reference.
type Http2Sender = Rc<h2::client::SendRequest<Bytes>>;
/// Connections, each with the time of its last use.
type Connections<S> = RefCell<HashMap<Key, Vec<(S, Instant)>>>;

/// The properties that interchangeable connections have in common.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key {
    address: Address,
    tls: Option<Rc<Connector>>,
}

/// One worker's backend connections.
#[derive(Debug, Default)]
pub struct Pool {
    waiting: Connections<Http1Sender>,
    shared: Connections<Http2Sender>,
    connectors: Connectors,
    /// One cancellation token per relay. Canceling a token aborts all connections through that relay,
    /// including active ones.
    relays: RefCell<HashMap<IpAddr, CancellationToken>>,
}

/// What a request needs from its connection.
#[derive(Debug)]
pub struct Requirements<'r> {
    /// The request's hostname.
    pub host: &'r str,
    /// The route's TLS settings.
    pub tls: &'r BackendTls,
    /// Whether the request asks for a protocol upgrade, which exists only in HTTP/1.1.
    pub is_upgrade: bool,
    /// Whether the request can be retried if the connection turns out to be closed.
    pub may_repeat: bool,
}

/// A connection for one request.
#[derive(Debug)]
pub struct Connection {
    key: Key,
    /// The handle for sending the request.
    pub sender: Sender,
}

/// The sending half of a connection.
#[derive(Debug)]
pub enum Sender {
    /// An exclusive HTTP/1.1 connection.
    Http1(Http1Sender),
    /// A multiplexed HTTP/2 connection.
    Http2(Http2Sender),
}

impl Pool {
    /// Returns a pooled or new connection to `address`.
    pub async fn take(&self, address: Address, needs: &Requirements<'_>) -> io::Result<Connection> {
        let key = self.key(address, needs)?;
        while let Some(mut sender) = self.waiting(&key, needs.may_repeat) {
            if sender.is_ready()
                || matches!(Box::pin(timeout(READY_TIMEOUT, sender.ready())).await, Ok(Ok(())))
            {
                return Ok(Connection { key, sender: Sender::Http1(sender) });
            }
        }
        if let Some(sender) = self.shared(&key) {
            return Ok(Connection { key, sender: Sender::Http2(sender) });
        }
        let sender = Box::pin(open(&key, self.dead_node_token(address))).await?;
        if let Sender::Http2(sender) = &sender {
            self.shared
                .borrow_mut()
                .entry(key.clone())
                .or_default()
                .push((Rc::clone(sender), Instant::now()));
        }
        Ok(Connection { key, sender })
    }

    fn key(&self, address: Address, needs: &Requirements<'_>) -> io::Result<Key> {
        Ok(match address.scheme {
            Scheme::Https => {
                let alpn = if needs.is_upgrade { Alpn::Http1 } else { Alpn::Any };
                let connector = self.connectors.get(needs.tls, alpn, needs.host).map_err(io::Error::other)?;
                Key { address, tls: Some(Rc::new(connector)) }
            }
            Scheme::H2c if needs.is_upgrade => {
                Key { address: Address { scheme: Scheme::Http, ..address }, tls: None }
            }
            Scheme::H2c | Scheme::Http => Key { address, tls: None },
        })
    }

    fn shared(&self, key: &Key) -> Option<Http2Sender> {
        let mut shared = self.shared.borrow_mut();
        let (sender, last) = shared.get_mut(key)?.iter_mut().find(|(sender, _)| {
            // A request that waits for a stream could not be retried if the backend closed the connection.
            let limit = sender.current_max_send_streams().min(MAX_STREAMS as usize);
            Rc::strong_count(sender) <= limit && is_open(sender)
        })?;
        *last = Instant::now();
        Some(Rc::clone(sender))
    }

    /// If `address` is on another node, returns a token that is canceled when that node is reported down.
    /// Returns `None` for a local address.
    fn dead_node_token(&self, address: Address) -> Option<CancellationToken> {
        let mut relays = self.relays.borrow_mut();
        address.relay.map(|relay| relays.entry(relay.ip()).or_default().child_token())
    }

    fn waiting(&self, key: &Key, may_repeat: bool) -> Option<Http1Sender> {
        let mut waiting = self.waiting.borrow_mut();
        let here = waiting.get_mut(key)?;
        // The last entry is the most recently used.
        let is_young = |(_, since): &mut (Http1Sender, Instant)| {
            since.elapsed() <= if may_repeat { IDLE_TIMEOUT } else { MAX_IDLE_FOR_NON_RETRYABLE }
        };
        here.pop_if(is_young).map(|(sender, _)| sender)
    }

    /// Returns a connection to the pool.
    pub fn put(&self, connection: Connection) {
        let Connection { key, sender: Sender::Http1(sender) } = connection else { return };
        if sender.is_closed() {
            return;
        }
        let mut waiting = self.waiting.borrow_mut();
        let here = waiting.entry(key).or_default();
        if here.len() < MAX_IDLE_PER_ADDRESS {
            here.push((sender, Instant::now()));
        }
    }

    /// Closes connections that have been idle too long or whose container was removed. Also aborts
    /// connections to failed nodes, so that their requests can be retried elsewhere.
    pub fn prune(&self, Table { reached, dead, .. }: &Table) {
        for death in dead.iter().filter_map(|relay| self.relays.borrow_mut().remove(relay)) {
            death.cancel();
        }
        let may_stay = |address: &Address, since: &Instant| {
            let may_sleep = reached.get(&address.to.ip());
            may_sleep.is_some_and(|sleeps| {
                since.elapsed() < if *sleeps { SCALE_TO_ZERO_IDLE_TIMEOUT } else { IDLE_TIMEOUT }
            })
        };
        self.waiting.borrow_mut().retain(|Key { address, .. }, here| {
            here.retain(|(sender, since)| !sender.is_closed() && may_stay(address, since));
            !here.is_empty()
        });
        // Removing an HTTP/2 connection from the pool does not interrupt its in-flight requests.
        self.shared.borrow_mut().retain(|Key { address, .. }, here| {
            here.retain(|(sender, last)| is_open(sender) && may_stay(address, last));
            !here.is_empty()
        });
        self.connectors.prune();
    }
}

/// A plain or TLS stream. Erasing the type avoids compiling hyper's clients twice.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

async fn open(key: &Key, death: Option<CancellationToken>) -> io::Result<Sender> {
    let tcp = dial::connect(key.address).await?;
    let (stream, is_http2): (Box<dyn Stream>, bool) = match &key.tls {
        Some(connector) => {
            let tls = connector.connect(tcp).await?;
            let is_http2 = tls.get_ref().1.alpn_protocol() == Some(b"h2");
            if is_http2 {
                sockopt::set_tcp_user_timeout(tls.get_ref().0, HTTP2_USER_TIMEOUT_MS)?;
            }
            (Box::new(tls), is_http2)
        }
        None if key.address.scheme == Scheme::H2c => {
            sockopt::set_tcp_user_timeout(&tcp, HTTP2_USER_TIMEOUT_MS)?;
            (Box::new(tcp), true)
        }
        None => (Box::new(tcp), false),
    };
    match is_http2 {
        true => start_http2(stream, death).await.map_err(io::Error::other),
        false => start_http1(stream, death).await.map_err(io::Error::other),
    }
}

async fn start_http1(stream: Box<dyn Stream>, death: Option<CancellationToken>) -> hyper::Result<Sender> {
    let (sender, connection) = http1::Builder::new()
        .writev(false)
        .max_buf_size(MAX_HEADER_BYTES)
        .max_headers(MAX_HEADER_FIELDS)
        // A proxy repairs these in responses (RFC 9112, sections 5.1 and 5.2).
        .allow_spaces_after_header_name_in_responses(true)
        .allow_obsolete_multiline_headers_in_responses(true)
        .handshake(TokioIo::new(BackendStream::new(stream)))
        .await?;
    drive(connection.with_upgrades(), death);
    Ok(Sender::Http1(sender))
}

async fn start_http2(stream: Box<dyn Stream>, death: Option<CancellationToken>) -> Result<Sender, h2::Error> {
    let (sender, connection) = h2::client::Builder::new()
        .enable_push(false)
        .initial_max_send_streams(MAX_STREAMS as usize)
        .max_header_list_size(MAX_HEADER_BYTES as u32)
        .initial_window_size(STREAM_WINDOW)
        // Clients that have stopped reading must not use up the window that they share with others.
        .initial_connection_window_size(MAX_STREAMS * STREAM_WINDOW)
        .handshake(stream)
        .await?;
    drive(connection, death);
    Ok(Sender::Http2(Rc::new(sender)))
}

/// Returns whether an HTTP/2 connection accepts new streams.
fn is_open(sender: &h2::client::SendRequest<Bytes>) -> bool {
    // A new handle has no stream to wait for, so it is ready unless the connection has failed or is closing.
    matches!(sender.clone().poll_ready(&mut Context::from_waker(Waker::noop())), Poll::Ready(Ok(())))
}

/// Spawns a Tokio task that drives a backend connection. The task ignores connection errors, because the
/// affected requests report those errors.
fn drive(connection: impl Future + 'static, death: Option<CancellationToken>) {
    match death {
        Some(death) => spawn_local(async { drop(death.run_until_cancelled_owned(connection).await) }),
        None => spawn_local(async { drop(connection.await) }),
    };
}

/// Creates a reference-counted pool, so that response bodies can return connections to it.
pub fn pool() -> Rc<Pool> {
    Rc::default()
}

//! A per-thread pool of connections to containers.

use crate::backend::{Address, Scheme};
use crate::dial;
use crate::request_body::RequestBody;
use crate::table::Table;
use hyper::client::conn::{http1, http2};
use hyper::rt::Executor;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};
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

/// The sending half of an HTTP/1.1 connection.
pub type Sender = http1::SendRequest<RequestBody>;
type SharedSender = http2::SendRequest<RequestBody>;

/// One worker's backend connections.
#[derive(Debug, Default)]
pub struct Pool {
    waiting: RefCell<HashMap<Address, Vec<(Sender, Instant)>>>,
    /// HTTP/2 connections, each with the time of its last request.
    shared: RefCell<HashMap<Address, (SharedSender, Instant)>>,
    /// One cancellation token per relay. Canceling a token aborts all connections through that relay,
    /// including active ones.
    relays: RefCell<HashMap<IpAddr, CancellationToken>>,
}

/// A connection for one request.
#[derive(Debug)]
pub enum Connection {
    /// An exclusive HTTP/1.1 connection.
    Own(Sender),
    /// A multiplexed HTTP/2 connection.
    Shared(SharedSender),
}

/// An executor that spawns HTTP/2 tasks on the current thread.
#[derive(Debug, Clone, Copy)]
pub struct LocalExecutor;

impl<F: Future + 'static> Executor<F> for LocalExecutor {
    fn execute(&self, future: F) {
        tokio::task::spawn_local(async move { drop(future.await) });
    }
}

impl Pool {
    /// Returns a pooled or new connection to `address`. `may_repeat` indicates that the request can be
    /// retried if the connection turns out to be closed.
    pub async fn take(&self, address: Address, may_repeat: bool) -> io::Result<Connection> {
        match address.scheme {
            Scheme::Http => {
                while let Some(mut sender) = self.waiting(address, may_repeat) {
                    // The connection may still be finishing its previous response.
                    if sender.is_ready() || sender.ready().await.is_ok() {
                        return Ok(Connection::Own(sender));
                    }
                }
                Ok(Connection::Own(Box::pin(open(address, self.dead_node_token(address))).await?))
            }
            Scheme::H2c => {
                if let Some((sender, last)) = self.shared.borrow_mut().get_mut(&address)
                    && !sender.is_closed()
                {
                    *last = Instant::now();
                    return Ok(Connection::Shared(sender.clone()));
                }
                let sender = Box::pin(open_shared(address, self.dead_node_token(address))).await?;
                self.shared.borrow_mut().insert(address, (sender.clone(), Instant::now()));
                Ok(Connection::Shared(sender))
            }
        }
    }

    /// If `address` is on another node, returns a token that is canceled when that node is reported down.
    /// Returns `None` for a local address.
    fn dead_node_token(&self, address: Address) -> Option<CancellationToken> {
        let mut relays = self.relays.borrow_mut();
        address.relay.map(|relay| relays.entry(relay.ip()).or_default().child_token())
    }

    fn waiting(&self, address: Address, may_repeat: bool) -> Option<Sender> {
        let mut waiting = self.waiting.borrow_mut();
        let here = waiting.get_mut(&address)?;
        // The last entry is the most recently used.
        let is_young = |(_, since): &mut (Sender, Instant)| {
            since.elapsed() <= if may_repeat { IDLE_TIMEOUT } else { MAX_IDLE_FOR_NON_RETRYABLE }
        };
        here.pop_if(is_young).map(|(sender, _)| sender)
    }

    /// Returns a connection to the pool.
    pub fn put(&self, address: Address, sender: Sender) {
        if sender.is_closed() {
            return;
        }
        let mut waiting = self.waiting.borrow_mut();
        let here = waiting.entry(address).or_default();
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
        self.waiting.borrow_mut().retain(|address, here| {
            here.retain(|(sender, since)| !sender.is_closed() && may_stay(address, since));
            !here.is_empty()
        });
        // Removing an HTTP/2 connection from the pool does not interrupt its in-flight requests.
        self.shared.borrow_mut().retain(|address, (sender, last)| {
            let is_needed = reached.get(&address.to.ip()) == Some(&false) || may_stay(address, last);
            !sender.is_closed() && reached.contains_key(&address.to.ip()) && is_needed
        });
    }
}

async fn open(address: Address, death: Option<CancellationToken>) -> io::Result<Sender> {
    let stream = dial::connect(address).await?;
    let (sender, connection) = http1::Builder::new()
        .writev(false)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(io::Error::other)?;
    drive(connection.with_upgrades(), death);
    Ok(sender)
}

async fn open_shared(address: Address, death: Option<CancellationToken>) -> io::Result<SharedSender> {
    let stream = dial::connect(address).await?;
    let mut builder = http2::Builder::new(LocalExecutor);
    builder.timer(TokioTimer::new()).keep_alive_interval(Duration::from_secs(20));
    let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    drive(connection, death);
    Ok(sender)
}

/// Spawns a Tokio task that drives a backend connection. The task ignores connection errors, because the
/// affected requests report those errors.
fn drive(connection: impl Future + 'static, death: Option<CancellationToken>) {
    match death {
        Some(death) => LocalExecutor.execute(death.run_until_cancelled_owned(connection)),
        None => LocalExecutor.execute(connection),
    }
}

/// Creates a reference-counted pool, so that response bodies can return connections to it.
pub fn pool() -> Rc<Pool> {
    Rc::default()
}

//! The connections of one thread to containers. Those that wait for the next request are used again.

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

/// How many connections to one address wait.
const MAX_IDLE_PER_ADDRESS: usize = 256;
/// How long they wait.
const IDLE_TIMEOUT: Duration = Duration::from_secs(55);
/// How long they wait if the service sleeps when nobody is connected to it.
const SCALE_TO_ZERO_IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// A server may close a waiting connection at the moment when the next request is sent. One that can't be repeated
/// takes only connections that were in use until now.
const MAX_IDLE_FOR_NON_RETRYABLE: Duration = Duration::from_millis(500);

/// Sends requests over one connection.
pub type Sender = http1::SendRequest<RequestBody>;
type SharedSender = http2::SendRequest<RequestBody>;

/// The connections.
#[derive(Debug, Default)]
pub struct Pool {
    waiting: RefCell<HashMap<Address, Vec<(Sender, Instant)>>>,
    /// Each with the time of its last request.
    shared: RefCell<HashMap<Address, (SharedSender, Instant)>>,
    /// For the router of each other node: breaks all connections through it, also those in use.
    relays: RefCell<HashMap<IpAddr, CancellationToken>>,
}

/// A connection for one request.
#[derive(Debug)]
pub enum Connection {
    /// HTTP/1.1, with nobody else on it.
    Own(Sender),
    /// HTTP/2.
    Shared(SharedSender),
}

/// Runs the parts of HTTP/2 connections in this thread.
#[derive(Debug, Clone, Copy)]
pub struct LocalExecutor;

impl<F: Future + 'static> Executor<F> for LocalExecutor {
    fn execute(&self, future: F) {
        tokio::task::spawn_local(async move { drop(future.await) });
    }
}

impl Pool {
    /// A connection to an address. `may_repeat`: the request can be sent again if the connection turns out to be closed.
    pub async fn take(&self, address: Address, may_repeat: bool) -> io::Result<Connection> {
        match address.scheme {
            Scheme::Http => {
                while let Some(mut sender) = self.waiting(address, may_repeat) {
                    // It may not have noticed yet that its last answer is complete.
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

    /// Is cancelled when the node of an address is known to be dead; `None` for this node.
    fn dead_node_token(&self, address: Address) -> Option<CancellationToken> {
        let mut relays = self.relays.borrow_mut();
        address.relay.map(|relay| relays.entry(relay.ip()).or_default().child_token())
    }

    fn waiting(&self, address: Address, may_repeat: bool) -> Option<Sender> {
        let mut waiting = self.waiting.borrow_mut();
        let here = waiting.get_mut(&address)?;
        // The last one was in use most recently.
        let is_young = |(_, since): &mut (Sender, Instant)| {
            since.elapsed() <= if may_repeat { IDLE_TIMEOUT } else { MAX_IDLE_FOR_NON_RETRYABLE }
        };
        here.pop_if(is_young).map(|(sender, _)| sender)
    }

    /// Takes a connection back.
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

    /// Closes connections that have waited for too long, and those to containers that get no more requests. Those to dead nodes
    /// break, so that their requests can go elsewhere.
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
        // Requests on such a connection go on without it being known here.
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

/// Runs a connection. Its errors reach whoever has sent a request.
fn drive(connection: impl Future + 'static, death: Option<CancellationToken>) {
    match death {
        Some(death) => LocalExecutor.execute(death.run_until_cancelled_owned(connection)),
        None => LocalExecutor.execute(connection),
    }
}

/// A pool that bodies can refer to.
pub fn pool() -> Rc<Pool> {
    Rc::default()
}

//! A link is a connection to another manager that reconnects in the background, independently of RPCs.
//!
//! Raft RPCs time out after a few heartbeat intervals. With a lazily connecting channel, each timeout would
//! also abort the pending handshake, and recovery from a network outage would take seconds.

use crate::rpc::dial::{Callee, Dialer};
use crate::rpc::status::cause_of;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::{Mutex, MutexGuard};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::Status;
use tonic::transport::Channel;

/// Interval between connection attempts.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(300);
/// Maximum number of concurrent connection attempts.
const CONNECT_CONCURRENCY: usize = 4;
/// How long RPCs may keep timing out before the connection is replaced. Reconnecting is faster than waiting
/// out TCP's retransmission backoff.
const UNRESPONSIVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a link has no connection.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LinkError {
    /// The first connection attempt to this address is still in progress.
    #[error("not yet connected to {0}")]
    Connecting(String),
    /// The last connection attempt failed.
    #[error("{0}")]
    Connect(Arc<io::Error>),
    /// RPCs have been timing out.
    #[error("no response")]
    Unresponsive,
    /// An RPC failed with a transport error.
    #[error("{}", cause_of(.0))]
    Transport(Status),
}

/// A connection that reconnects automatically until it is dropped.
pub struct Link {
    /// The current connection, or the reason it is unavailable.
    connection: watch::Sender<Result<Channel, LinkError>>,
    /// Time of the last response.
    alive: Mutex<Instant>,
    _end: DropGuard,
}

impl Link {
    /// Creates a link and starts connecting in the background.
    pub fn open(dialer: Dialer, addr: String, callee: Callee) -> Arc<Self> {
        let connection = watch::Sender::new(Err(LinkError::Connecting(addr.clone())));
        let end = CancellationToken::new();
        let reconnector = Reconnector { connection: connection.clone(), dialer, addr, callee };
        gantry_task::spawn(end.clone().run_until_cancelled_owned(reconnector.run()));
        Arc::new(Self { connection, alive: Mutex::new(Instant::now()), _end: end.drop_guard() })
    }

    fn alive(&self) -> MutexGuard<'_, Instant> {
        self.alive.lock()
    }

    /// Waits up to `limit` for a connection. Returns the last connection error on timeout.
    pub async fn channel(&self, limit: Duration) -> Result<Channel, LinkError> {
        let mut connection = self.connection.subscribe();
        let made = async { connection.wait_for(Result::is_ok).await.is_ok() };
        drop(tokio::time::timeout(limit, made).await);
        connection.borrow().clone()
    }

    /// Records that an RPC received a response.
    pub fn answered(&self) {
        *self.alive() = Instant::now();
    }

    /// Records an RPC timeout, and discards the connection if it has been unresponsive for too long.
    pub fn silent(&self) {
        let silence = self.alive().elapsed();
        if silence > UNRESPONSIVE_TIMEOUT {
            self.broken(LinkError::Unresponsive);
        }
    }

    /// Discards the connection.
    pub fn broken(&self, reason: LinkError) {
        // Reset the timer so that the next connection gets the full timeout.
        self.answered();
        self.connection.send_if_modified(|connection| {
            let was = connection.is_ok();
            *connection = Err(reason);
            was
        });
    }
}

struct Reconnector {
    connection: watch::Sender<Result<Channel, LinkError>>,
    dialer: Dialer,
    addr: String,
    callee: Callee,
}

impl Reconnector {
    async fn run(self) {
        let mut watched = self.connection.subscribe();
        loop {
            let channel = self.connect().await;
            drop(self.connection.send_replace(Ok(channel)));
            if watched.wait_for(Result::is_err).await.is_err() {
                return;
            }
        }
    }

    /// Connects to the peer. Periodically starts a new attempt even if earlier attempts are still pending.
    /// After an outage, a new attempt succeeds sooner than an attempt that is waiting for the kernel to
    /// retransmit a lost SYN.
    async fn connect(&self) -> Channel {
        let mut attempts = FuturesUnordered::new();
        loop {
            if attempts.len() < CONNECT_CONCURRENCY {
                attempts.push(self.dialer.connect_for_raft(&self.addr, &self.callee));
            }
            let next = tokio::time::sleep(RECONNECT_INTERVAL);
            tokio::pin!(next);
            loop {
                tokio::select! {
                    Some(connected) = attempts.next() => match connected {
                        Ok(channel) => return channel,
                        Err(error) => drop(self.connection.send_replace(Err(LinkError::Connect(Arc::new(error))))),
                    },
                    () = &mut next => break,
                }
            }
        }
    }
}

//! A link: one connection to another manager. It connects and reconnects in the background, independently of
//! calls.
//!
//! Raft gives a call a few heartbeats' time at most. With a channel that connects only during a call, a call
//! that gives up would also discard a half-finished handshake. A path that works again would be noticed only
//! seconds later.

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

/// Interval between attempts to connect.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(300);
/// Most attempts at the same time.
const CONNECT_CONCURRENCY: usize = 4;
/// If calls were made but none has succeeded for this long, the connection is replaced, because the kernel
/// repeats lost packets at ever longer intervals.
const UNRESPONSIVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a link has no connection.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LinkError {
    /// No attempt to connect to this address has finished yet.
    #[error("not yet connected to {0}")]
    Connecting(String),
    /// The last attempt to connect has failed.
    #[error("{0}")]
    Connect(Arc<io::Error>),
    /// Calls have timed out.
    #[error("no answer")]
    Unresponsive,
    /// A call has failed in the transport.
    #[error("{}", cause_of(.0))]
    Transport(Status),
}

/// A connection that maintains itself until it is dropped.
pub struct Link {
    /// The connection, or the reason why there is none.
    connection: watch::Sender<Result<Channel, LinkError>>,
    /// Time of the last answer.
    alive: Mutex<Instant>,
    _end: DropGuard,
}

impl Link {
    /// Starts to connect. The link maintains its connection until it is dropped.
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

    /// The connection, as soon as it exists; an error with the reason if it does not come in time.
    pub async fn channel(&self, limit: Duration) -> Result<Channel, LinkError> {
        let mut connection = self.connection.subscribe();
        let made = async { connection.wait_for(Result::is_ok).await.is_ok() };
        drop(tokio::time::timeout(limit, made).await);
        connection.borrow().clone()
    }

    /// Records that a call was answered.
    pub fn answered(&self) {
        *self.alive() = Instant::now();
    }

    /// Records that a call got no answer in time.
    pub fn silent(&self) {
        let silence = self.alive().elapsed();
        if silence > UNRESPONSIVE_TIMEOUT {
            self.broken(LinkError::Unresponsive);
        }
    }

    /// Discards the connection.
    pub fn broken(&self, reason: LinkError) {
        // The next connection gets the full time for its first answer.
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

    /// Connects. A new attempt starts while the earlier ones still wait. When a path works again, the first
    /// packet of a new attempt arrives before the kernel repeats the packets of an old one.
    async fn connect(&self) -> Channel {
        let mut attempts = FuturesUnordered::new();
        loop {
            if attempts.len() < CONNECT_CONCURRENCY {
                attempts.push(self.dialer.connect(&self.addr, &self.callee));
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

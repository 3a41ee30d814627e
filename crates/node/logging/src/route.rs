//! Transports that send batches to a receiver and confirm their delivery.

mod acknowledged;
mod collector;
mod fifo;

pub(crate) use collector::Collector;
pub(crate) use fifo::Target;

use crate::error::{Error, Result};
use crate::line::Batch;
use crate::link::{Address, Link, Stream};
use gantry_plugin::Plugins;
use std::io;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

/// How long a receiver may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the response to a batch, in protocols that have responses.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// A transport and its destination.
pub(crate) enum Route {
    /// A socket without application-level acknowledgments.
    Plain(Address),
    /// A stream socket with Fluentd acknowledgments.
    Acknowledged(Address),
    /// A Splunk HTTP Event Collector.
    Collector(Collector),
    /// A logging plugin that reads from a FIFO.
    Plugin(Target),
}

/// An open connection for a [`Route`].
pub(crate) enum Connection {
    Plain(Link),
    Acknowledged(Stream),
    Collector(collector::Client),
    Plugin(fifo::Fifo),
}

impl Route {
    /// Returns the socket address, or `None` for a plugin.
    fn address(&self) -> Option<&Address> {
        match self {
            Route::Plain(address) | Route::Acknowledged(address) => Some(address),
            Route::Collector(collector) => Some(&collector.address),
            Route::Plugin(_) => None,
        }
    }

    /// Returns how long to accumulate lines before sending, since batches are much cheaper than single lines.
    pub fn batch_delay(&self) -> Duration {
        Duration::from_millis(if matches!(self, Route::Collector(_)) { 250 } else { 10 })
    }

    /// Checks the route to the log receiver before a container starts. If the check opens a connection,
    /// returns that connection. A permanent error always fails the check. If the receiver is merely
    /// unreachable, the check fails only when `needs_receiver` is set.
    pub async fn begin(&self, plugins: &Plugins, needs_receiver: bool) -> Result<Option<Connection>> {
        if let Some(Address::Tls(_, tls)) = self.address() {
            within(CONNECT_TIMEOUT, tls.config()).await.map_err(self.failed("set up TLS for"))?;
        }
        match self {
            // Plugins must be notified of every container and may reject its options.
            Route::Plugin(_) if !needs_receiver => match self.connect(plugins).await {
                Err(Error::Plugin(error)) if error.is_refusal() => Err(error.into()),
                Err(error @ Error::Plugin(gantry_plugin::Error::OtherKind { .. })) => Err(error),
                other => Ok(other.ok()),
            },
            _ if !needs_receiver => Ok(None),
            Route::Collector(collector) => within(CONNECT_TIMEOUT, collector.verify())
                .await
                .map(|()| None)
                .map_err(self.failed("connect to")),
            _ => self.connect(plugins).await.map(Some),
        }
    }

    pub async fn connect(&self, plugins: &Plugins) -> Result<Connection> {
        let connect = async {
            Ok(Ok(match self {
                Route::Plain(address) => Connection::Plain(address.connect().await?),
                Route::Acknowledged(address) => Connection::Acknowledged(address.stream().await?),
                Route::Collector(collector) => Connection::Collector(collector.connect().await?),
                Route::Plugin(target) => return Ok(target.start(plugins).await.map(Connection::Plugin)),
            }))
        };
        within(CONNECT_TIMEOUT, connect).await.map_err(self.failed("connect to"))?
    }

    /// Sends a batch. Returns the number of permanently undeliverable messages.
    pub async fn send(&self, connection: &mut Connection, batch: &Batch) -> Result<u64> {
        let sent = match connection {
            Connection::Plain(link) => link.send(batch).await,
            Connection::Acknowledged(stream) => {
                within(RESPONSE_TIMEOUT, acknowledged::send(stream, batch)).await.map(|()| 0)
            }
            Connection::Collector(client) => client.send(batch).await,
            Connection::Plugin(fifo) => fifo.send(batch).await.map(|()| 0),
        };
        sent.map_err(self.failed("send to"))
    }

    /// Closes the connection gracefully. Receivers report an error if TLS ends without `close_notify`.
    pub async fn close(&self, plugins: &Plugins, connection: Option<Connection>) {
        if let Route::Plugin(target) = self {
            target.stop(plugins).await;
        }
        if let Some(Connection::Plain(Link::Stream(mut stream)) | Connection::Acknowledged(mut stream)) =
            connection
        {
            // All sent data is already confirmed, so errors can be ignored.
            let _ = within(Duration::from_secs(1), stream.0.shutdown()).await;
        }
    }

    fn failed(&self, operation: &'static str) -> impl FnOnce(io::Error) -> Error {
        let receiver = move || match self {
            Route::Plain(address) | Route::Acknowledged(address) => address.to_string(),
            Route::Collector(collector) => collector.address.to_string(),
            Route::Plugin(target) => target.name.clone(),
        };
        move |source| Error::Receiver { operation, receiver: receiver(), source }
    }
}

async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let silent =
        |_| io::Error::new(io::ErrorKind::TimedOut, format!("no response within {}s", limit.as_secs()));
    tokio::time::timeout(limit, work).await.map_err(silent)?
}

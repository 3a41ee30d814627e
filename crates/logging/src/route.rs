//! Routes: how batches get to a receiver, and what it does to confirm them.

use crate::error::{Error, Result};
use crate::line::Batch;
use crate::link::{Address, Link, Stream};
use crate::{fluentd, splunk};
use std::io;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

/// How long a receiver may take to accept a connection.
const CONNECTING: Duration = Duration::from_secs(10);
/// How long it may take for a batch, if its protocol has answers.
const ANSWERING: Duration = Duration::from_secs(60);

/// See the module's text.
pub(crate) enum Route {
    /// Only its kernel confirms.
    Plain(Address),
    /// It answers as fluentd does.
    Acknowledged(Address),
    /// It is Splunk's event collector.
    Collector(splunk::Collector),
}

/// A route that is open.
pub(crate) enum Connection {
    Plain(Link),
    Acknowledged(Stream),
    Collector(splunk::Client),
}

impl Route {
    fn address(&self) -> &Address {
        match self {
            Route::Plain(address) | Route::Acknowledged(address) => address,
            Route::Collector(collector) => &collector.address,
        }
    }

    /// Refuses files that will never do, whether the receiver is there or not.
    pub fn check_files(&self) -> Result<()> {
        if let Address::Tls(_, tls) = self.address() { tls.config().map(drop) } else { Ok(()) }
    }

    /// How long lines may gather before they are sent. A batch costs far less than its lines one by one.
    pub fn gathering(&self) -> Duration {
        Duration::from_millis(if matches!(self, Route::Collector(_)) { 250 } else { 10 })
    }

    pub async fn connect(&self) -> Result<Connection> {
        let connect = async {
            Ok(match self {
                Route::Plain(address) => Connection::Plain(address.connect().await?),
                Route::Acknowledged(address) => Connection::Acknowledged(address.stream().await?),
                Route::Collector(collector) => Connection::Collector(collector.connect().await?),
            })
        };
        within(CONNECTING, connect).await.map_err(self.failed("connect to"))
    }

    /// Fails if the receiver is not there.
    pub async fn verify(&self) -> Result<()> {
        let Route::Collector(collector) = self else {
            self.connect().await?.close().await;
            return Ok(());
        };
        within(CONNECTING, collector.verify()).await.map_err(self.failed("connect to"))
    }

    /// Delivers a batch. Returns how many of its messages can never be delivered.
    pub async fn send(&self, connection: &mut Connection, batch: &Batch) -> Result<u64> {
        let sent = match connection {
            Connection::Plain(link) => link.send(batch).await,
            Connection::Acknowledged(stream) => {
                within(ANSWERING, fluentd::send(stream, batch)).await.map(|()| 0)
            }
            Connection::Collector(client) => within(ANSWERING, client.send(batch)).await.map(|()| 0),
        };
        sent.map_err(self.failed("send to"))
    }

    fn failed(&self, act: &'static str) -> impl FnOnce(io::Error) -> Error {
        move |source| Error::Receiver { act, receiver: self.address().to_string(), source }
    }
}

impl Connection {
    /// Says goodbye. Receivers complain about TLS that ends without that.
    pub async fn close(self) {
        if let Connection::Plain(Link::Stream(mut stream)) | Connection::Acknowledged(mut stream) = self {
            // Everything is delivered, so a failure costs nothing.
            let _ = within(Duration::from_secs(1), stream.0.shutdown()).await;
        }
    }
}

async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let silent =
        |_| io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {} s", limit.as_secs()));
    tokio::time::timeout(limit, work).await.map_err(silent)?
}

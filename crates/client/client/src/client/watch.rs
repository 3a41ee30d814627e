//! Follows a document of the API as it changes (`?watch=1`), across elections and restarts of the daemon.

use super::frames::Documents;
use super::{Call, Client, TypedEndpoint};
use crate::error::{Error, Result};
use futures_util::stream::{self, BoxStream, StreamExt};
use gantry_endpoints::Output;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::time::Instant;

/// How long the managers may be unavailable by default.
pub(super) const MAX_OUTAGE: Duration = Duration::from_secs(60);
/// The least time between two connections. A daemon that answers only once is polled at this interval.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);
/// After this time without a document, the connection counts as lost. A manager sends one every five seconds.
const READ_TIMEOUT: Duration = Duration::from_secs(45);

/// The versions of a document. A version may be skipped or repeated.
pub struct Watch<'c, T>(BoxStream<'c, Result<T>>);

impl Client {
    /// Watches a `GET` endpoint.
    pub fn watch<'c, E: TypedEndpoint>(&'c self, endpoint: E) -> Watch<'c, Output<E>>
    where
        Output<E>: Send + 'c,
    {
        Watch::new(self, endpoint.into(), MAX_OUTAGE)
    }
}

impl<'c, T: DeserializeOwned + Send + 'c> Watch<'c, T> {
    /// Creates a watch that survives an outage of up to `max_outage`. It connects on first use.
    pub fn new(client: &'c Client, call: Call, max_outage: Duration) -> Self {
        let connection = Connection { client, call, max_outage, documents: None, connect_at: Instant::now() };
        Self(stream::unfold(connection, async |mut it| Some((it.next().await, it))).boxed())
    }

    /// Returns the current document at first, and then waits for the next version. This method is cancel
    /// safe.
    ///
    /// # Errors
    ///
    /// Fails as the request would, for example if the object is gone, and after too long an outage.
    pub async fn next(&mut self) -> Result<T> {
        self.0.next().await.expect("the stream has no end")
    }

    /// Waits until `select` returns a value.
    pub async fn find<U>(&mut self, mut select: impl FnMut(T) -> Option<U>) -> Result<U> {
        loop {
            if let Some(found) = select(self.next().await?) {
                return Ok(found);
            }
        }
    }

    /// Waits until the object is gone.
    pub async fn removed(&mut self) -> Result<()> {
        self.find(|_| None).await.or_else(|error| if error.is_not_found() { Ok(()) } else { Err(error) })
    }
}

struct Connection<'c, T> {
    client: &'c Client,
    call: Call,
    max_outage: Duration,
    documents: Option<Documents<T>>,
    connect_at: Instant,
}

impl<T: DeserializeOwned> Connection<'_, T> {
    async fn next(&mut self) -> Result<T> {
        let begun = Instant::now();
        loop {
            let read = tokio::time::timeout(READ_TIMEOUT, self.read()).await;
            if let Ok(Ok(Some(document))) = read {
                return Ok(document);
            }
            self.documents = None;
            match read {
                Ok(Err(error)) if !error.is_unavailable() || begun.elapsed() > self.max_outage => {
                    return Err(error);
                }
                _ if begun.elapsed() <= self.max_outage => {}
                _ => {
                    return Err(Error::Stream(format!("{}: the daemon does not answer", self.call.name())));
                }
            }
        }
    }

    async fn read(&mut self) -> Result<Option<T>> {
        if let Some(documents) = &mut self.documents {
            return documents.next().await;
        }
        tokio::time::sleep_until(self.connect_at).await;
        self.connect_at = Instant::now() + RECONNECT_INTERVAL;
        let mut request = self.call.request.clone();
        request.query.push(("watch", "1".to_owned()));
        let call = Call { request, headers: Vec::new(), body: super::full(Vec::new()), ..self.call };
        self.documents.insert(self.client.documents(call).await?).next().await
    }
}

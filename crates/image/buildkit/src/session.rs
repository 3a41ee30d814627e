//! Client sessions, which provide directories, secrets, registry credentials, SSH agents and output
//! destinations.
//!
//! The roles are reversed on this connection: the client opens it, but the daemon makes the gRPC calls.

mod agent;
mod blob;
mod call;
mod channel;
mod entry;
mod entry_order;
mod file;
mod handshake;
mod login;
mod read_batching;
mod receive;
mod secret;
mod send;
mod upload;

pub use blob::Store;
pub use entry_order::OrderError;
pub use gantry_model::build::{Entry, Kind};
pub use handshake::SessionHandshake;
pub use login::{Credentials, Token, TokenRequest};
pub use receive::{Receiver, Selection, Violation};
pub use secret::Secret;
pub use send::Tree;

#[cfg(test)]
pub(crate) use channel::{Channel, open, origin};

use crate::registry::{RegisterError, Registry};
pub(crate) use channel::{KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, MAX_HEADER_LIST_SIZE};

#[cfg(not(test))]
use channel::Channel;
use std::fmt;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// Maximum number of characters kept from a client's error message.
const MAX_ERROR_LEN: usize = 2000;

/// An error from a session operation.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// The session was never opened or has closed.
    #[error("session {0:?} is not connected")]
    Missing(String),
    /// The session could not be registered.
    #[error("failed to register session {id:?}")]
    Refused {
        /// Session ID.
        id: String,
        /// The reason for the rejection.
        source: RegisterError,
    },
    /// The HTTP/2 handshake failed.
    #[error("HTTP/2 handshake failed for session {id:?}")]
    Handshake {
        /// Session ID.
        id: String,
        /// The underlying HTTP error.
        source: hyper::Error,
    },
    /// The client returned an error or does not support the method.
    #[error("failed to {operation}: client error: {message}")]
    Client {
        /// The operation that failed.
        operation: String,
        /// The client's error message.
        message: String,
    },
    /// The connection was lost.
    #[error("failed to {operation}: the client disconnected")]
    Gone {
        /// The operation that failed.
        operation: String,
    },
    /// The client violated the protocol.
    #[error("failed to {operation}")]
    Violation {
        /// The operation that failed.
        operation: String,
        /// The protocol violation.
        source: Violation,
    },
    /// Reading or storing data failed on the daemon's side.
    #[error("failed to {operation}")]
    Local {
        /// The operation that failed.
        operation: String,
        /// The underlying I/O error.
        source: io::Error,
    },
}

impl SessionError {
    fn from_status(operation: &str, status: &Status) -> SessionError {
        let operation = operation.to_owned();
        // Only locally generated transport errors have a source.
        if std::error::Error::source(status).is_some() {
            return SessionError::Gone { operation };
        }
        SessionError::Client { operation, message: status.message().chars().take(MAX_ERROR_LEN).collect() }
    }
}

/// The registry of connected sessions.
#[derive(Clone, Default)]
pub struct Sessions(Arc<Registry<Session>>);

impl Sessions {
    /// Registers the session of a connection upgraded on `/session` and drives it until it closes.
    ///
    /// # Errors
    ///
    /// Returns [`SessionError::Handshake`] if the HTTP/2 handshake fails, or [`SessionError::Refused`] if the
    /// ID is invalid or in use, or there are too many sessions.
    pub async fn serve(
        &self,
        connection: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        offer: SessionHandshake,
    ) -> Result<(), SessionError> {
        let id = offer.id.clone();
        let (channel, driver) = match channel::open(connection).await {
            Ok(opened) => opened,
            Err(source) => return Err(SessionError::Handshake { id, source }),
        };
        let ended = CancellationToken::new();
        let _ended = ended.clone().drop_guard();
        let session = Session(Arc::new(Inner { offer, channel, ended }));
        let _entry = match self.0.add(&id, session) {
            Ok(entry) => entry,
            Err(source) => return Err(SessionError::Refused { id, source }),
        };
        // Ignore errors: clients routinely drop the connection.
        let _ = driver.await;
        Ok(())
    }

    /// Returns the session with this ID. Waits up to 5 seconds, because a client may start a build before its
    /// session has connected.
    ///
    /// # Errors
    ///
    /// Returns [`SessionError::Missing`] if `id` is empty or the wait times out.
    pub async fn wait(&self, id: &str) -> Result<Session, SessionError> {
        // An empty ID can never be registered, so do not wait for it.
        let found = if id.is_empty() { None } else { self.0.wait(id).await };
        found.ok_or_else(|| SessionError::Missing(id.chars().take(100).collect()))
    }
}

/// One client's session.
#[derive(Clone)]
pub struct Session(Arc<Inner>);

struct Inner {
    offer: SessionHandshake,
    channel: Channel,
    ended: CancellationToken,
}

impl Session {
    /// Returns the client-assigned session ID.
    pub fn id(&self) -> &str {
        &self.0.offer.id
    }

    /// Returns a key for caching the context. The key is the same for every build of the same directory on
    /// the same client machine.
    pub fn shared_key(&self) -> &str {
        &self.0.offer.shared_key
    }

    /// Waits until the client disconnects.
    pub async fn ended(&self) {
        self.0.ended.cancelled().await;
    }

    fn offers(&self, method: &str) -> bool {
        self.0.offer.methods.contains(&method.to_ascii_lowercase())
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("offer", &self.0.offer).finish_non_exhaustive()
    }
}

//! A session is what a client offers to its builds: directories, secrets, registry logins, an ssh agent, places for results.
//!
//! The connection runs backwards: the client asked for it, but this side makes the calls.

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

/// The text of a client's error is cut here.
const MAX_ERROR_LEN: usize = 2000;

/// Why something that needs a client's session failed.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// The client never opened it, or has gone.
    #[error("session {0:?}: its client is not connected")]
    Missing(String),
    /// It can't be taken in.
    #[error("take in session {id:?}")]
    Refused {
        /// The session.
        id: String,
        /// Why.
        source: RegisterError,
    },
    /// The other side speaks no HTTP/2.
    #[error("begin to speak with the client of session {id:?}")]
    Handshake {
        /// The session.
        id: String,
        /// Why.
        source: hyper::Error,
    },
    /// The client can't or will not do it.
    #[error("{operation}: the client says: {message}")]
    Client {
        /// What was asked.
        operation: String,
        /// Its answer.
        message: String,
    },
    /// The connection ended.
    #[error("{operation}: the client has gone")]
    Gone {
        /// What was asked.
        operation: String,
    },
    /// The client sends what it must not.
    #[error("{operation}")]
    Violation {
        /// What was asked.
        operation: String,
        /// What is wrong.
        source: Violation,
    },
    /// This side can't read what it sends, or can't store what it gets.
    #[error("{operation}")]
    Local {
        /// What was asked.
        operation: String,
        /// Why.
        source: io::Error,
    },
}

impl SessionError {
    fn from_status(operation: &str, status: &Status) -> SessionError {
        let operation = operation.to_owned();
        // Only errors that arose on this side have a source: the connection's.
        if std::error::Error::source(status).is_some() {
            return SessionError::Gone { operation };
        }
        SessionError::Client { operation, message: status.message().chars().take(MAX_ERROR_LEN).collect() }
    }
}

/// The sessions of all clients.
#[derive(Clone, Default)]
pub struct Sessions(Arc<Registry<Session>>);

impl Sessions {
    /// Serves a connection that was upgraded on `/session`, until it ends. Its session can be used meanwhile.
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
        // How a connection ends says nothing: clients just close it.
        let _ = driver.await;
        Ok(())
    }

    /// The session with this id. It may come later than the build that wants it, so it is waited for, 5 seconds at most.
    pub async fn wait(&self, id: &str) -> Result<Session, SessionError> {
        // No session has an empty id.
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
    /// The id that the client chose.
    pub fn id(&self) -> &str {
        &self.0.offer.id
    }

    /// The same for each build of one folder on one machine, so that its files can be kept for the next time.
    pub fn shared_key(&self) -> &str {
        &self.0.offer.shared_key
    }

    /// Ends when the client has gone.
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

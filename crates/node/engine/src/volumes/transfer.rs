//! Incrementally copies a directory tree over a stream. Each pass sends only the changes since the previous
//! one.
//!
//! ```text
//! sender    ENTRY header, then ENTRY path inode for each name, then END
//! receiver  checksum key, then ENTRY path segments for each file that may have changed, then END
//! sender    per requested file: SKIPPED, or any mix of SAME offset and DATA segment bytes, then END
//! sender    END
//! ```
//!
//! Only the receiver keeps state between passes, so an interrupted pass can be retried on a new stream.
//! Neither side trusts the other, and the sender does not trust its own tree, which a container may be
//! modifying. All functions block.

mod mirror;
mod sender;
#[cfg(test)]
mod tests;
mod tree;
mod wire;

pub(super) use mirror::Mirror;
pub(super) use sender::{Pass, send};

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

/// An error during a volume transfer pass.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// The connection failed. This is the only retryable error.
    #[error("lost the connection to the other node")]
    Stream(#[source] io::Error),
    /// The peer violated the protocol.
    #[error("the other node sent {0}")]
    Protocol(&'static str),
    /// The sender reported an error.
    #[error("error on the source node: {0}")]
    Peer(String),
    /// A file operation failed.
    #[error("failed to {operation} {path:?} in the volume")]
    File {
        /// The failed operation, such as `open`.
        operation: &'static str,
        /// The path within the volume.
        path: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The receiver does not have enough disk space.
    #[error(
        "not enough space: {} MiB required, {} MiB available. Free up space on the destination node, or \
         choose another node",
        .needed >> 20,
        .free >> 20
    )]
    Full {
        /// Required space in bytes.
        needed: u64,
        /// Available space in bytes.
        free: u64,
    },
    /// The copy of this path does not match the sender's listing.
    #[error("verification failed: {0:?} differs from the original")]
    Mismatch(String),
    /// This path changed during the final pass.
    #[error(
        "{0:?} changed after the services were stopped, so another process is writing to the volume. Stop \
         that process"
    )]
    Changed(String),
    /// An engine operation on the volume failed.
    #[error(transparent)]
    Engine(#[from] crate::error::Error),
}

type Result<T> = std::result::Result<T, TransferError>;

fn shown(path: &[u8]) -> String {
    format!("/{}", String::from_utf8_lossy(path))
}

/// Adds the operation and the path to an error.
fn failed<E: Into<io::Error>>(operation: &'static str, path: &[u8]) -> impl FnOnce(E) -> TransferError {
    move |source| TransferError::File { operation, path: shown(path), source: source.into() }
}

/// Progress of the current copy pass, readable from other threads.
#[derive(Debug, Default)]
pub struct TransferProgress {
    copied: AtomicU64,
    total: AtomicU64,
}

impl TransferProgress {
    /// Returns the processed and total bytes of the current pass.
    pub fn get(&self) -> (u64, u64) {
        (self.copied.load(Ordering::Relaxed), self.total.load(Ordering::Relaxed))
    }

    fn begin(&self, total: u64) {
        self.copied.store(0, Ordering::Relaxed);
        self.total.store(total, Ordering::Relaxed);
    }

    fn add(&self, bytes: u64) {
        self.copied.fetch_add(bytes, Ordering::Relaxed);
    }
}

//! Copies a directory tree over a stream, in passes. Each pass sends only what differs from the last.
//!
//! ```text
//! sender    ENTRY header, then ENTRY path inode for each name, then END
//! receiver  the key of the checksums, then ENTRY path segments for each file that may have changed, then END
//! sender    for each of those files SKIPPED, or SAME offset and DATA segment bytes in any mix and then END
//! sender    END
//! ```
//!
//! Only the receiver remembers anything between passes, so a pass can be repeated on a new stream after any
//! interruption. Neither side trusts the other, and the sender does not trust its own tree, which a container may be
//! changing. All functions block.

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

/// Why a pass has failed.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// The stream broke. Only after this error can the pass be repeated.
    #[error("the connection to the other node broke")]
    Stream(#[source] io::Error),
    /// The other side does not follow the protocol.
    #[error("the other node has sent {0}")]
    Protocol(&'static str),
    /// The sender has failed.
    #[error("the source reports: {0}")]
    Peer(String),
    /// An operation on a file has failed.
    #[error("{operation} {path:?} in the volume")]
    File {
        /// The operation.
        operation: &'static str,
        /// The path within the volume.
        path: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The receiver's file system has too little space.
    #[error(
        "not enough space: {} MiB are needed, and {} MiB are free. Free some, or choose another node",
        .needed >> 20,
        .free >> 20
    )]
    Full {
        /// In bytes.
        needed: u64,
        /// In bytes.
        free: u64,
    },
    /// The copy of this path is not what the sender has listed.
    #[error("verify the copy: {0:?} differs from the original")]
    Mismatch(String),
    /// This path has changed during the final pass.
    #[error("{0:?} has changed although the services are stopped. Stop whatever else writes to the volume")]
    Changed(String),
    /// The engine has refused the volume.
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

/// The progress of the current pass, which another thread can read.
#[derive(Debug, Default)]
pub struct TransferProgress {
    copied: AtomicU64,
    total: AtomicU64,
}

impl TransferProgress {
    /// Returns the bytes that are done, and those of all files that the pass reads.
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

//! Lets other threads read a layer while it is being received.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use gantry_model::digest::Digest;

use super::wire::{Form, WINDOW};
use crate::store::Store;

/// How often a reader looks for more data.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A growing file with the bytes of a layer. They are not verified yet.
#[derive(Debug)]
pub(super) struct Spool {
    file: File,
    pub form: Form,
    /// Set when the transfer ends, to whether it has succeeded.
    is_complete: OnceLock<bool>,
}

impl Spool {
    pub fn length(&self) -> u64 {
        self.file.metadata().map_or(0, |metadata| metadata.len())
    }
}

/// Offers a spool to other nodes until it is dropped.
pub(crate) struct SpoolGuard<'s> {
    store: &'s Store,
    chain: Digest,
    spool: Arc<Spool>,
}

impl<'s> SpoolGuard<'s> {
    /// The caller must hold the layer's chain lock.
    pub fn new(store: &'s Store, chain: Digest, form: Form, file: File) -> Self {
        let spool = Arc::new(Spool { file, form, is_complete: OnceLock::new() });
        store.in_progress.spools.lock().insert(chain, Arc::clone(&spool));
        Self { store, chain, spool }
    }

    /// Tells the readers that the file is complete. Without this call, they fail.
    pub fn complete(self) {
        self.spool.is_complete.get_or_init(|| true);
    }
}

impl Drop for SpoolGuard<'_> {
    fn drop(&mut self) {
        self.spool.is_complete.get_or_init(|| false);
        self.store.in_progress.spools.lock().remove(&self.chain);
    }
}

/// A blocking reader that follows a spool.
pub(super) struct Tail<F> {
    spool: Arc<Spool>,
    offset: u64,
    /// Bytes per second.
    min_rate: u64,
    /// How long the reader has waited for data, and its offset when it began to count.
    waited: (Duration, u64),
    is_canceled: F,
}

impl<F: Fn() -> bool> Tail<F> {
    /// `is_canceled` returns whether nobody wants the data any more.
    pub fn new(spool: Arc<Spool>, min_rate: u64, is_canceled: F) -> Self {
        Self { spool, offset: 0, min_rate, waited: Default::default(), is_canceled }
    }

    /// Waits for more data. Fails if a blob grows too slowly. The growth of a delta says nothing about its
    /// source.
    fn wait(&mut self) -> io::Result<()> {
        std::thread::sleep(POLL_INTERVAL);
        self.waited.0 += POLL_INTERVAL;
        if self.waited.0 >= WINDOW && matches!(self.spool.form, Form::Blob(_)) {
            let (time, start) = std::mem::replace(&mut self.waited, (Duration::ZERO, self.offset));
            let rate = (self.offset - start) / time.as_secs();
            if rate < self.min_rate {
                return Err(io::Error::other(format!("it receives only {rate} bytes per second")));
            }
        }
        Ok(())
    }
}

impl<F: Fn() -> bool> Read for Tail<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            // Read the state first, so that no data is missed that was written just before the end.
            let is_complete = self.spool.is_complete.get().copied();
            let count = self.spool.file.read_at(buffer, self.offset)?;
            self.offset += count as u64;
            match is_complete {
                Some(false) => return Err(io::Error::other("its own transfer of the layer has failed")),
                _ if count > 0 || buffer.is_empty() || is_complete.is_some() => return Ok(count),
                _ if (self.is_canceled)() => return Err(io::ErrorKind::BrokenPipe.into()),
                _ => self.wait()?,
            }
        }
    }
}

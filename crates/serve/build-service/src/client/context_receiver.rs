//! Receives a client's directory into the context store and reports transfer progress.

use bytes::Bytes;
use gantry_builder::Result;
use gantry_builder::error::Cause;
use gantry_builder::files::contexts::{Context, File, Incoming};
use gantry_builder::progress::Meter;
use gantry_buildkit::session::Receiver;
use gantry_model::build::Entry;
use std::io;
use std::sync::Arc;

/// Receives one directory.
pub(super) struct ContextReceiver {
    incoming: Incoming,
    meter: Meter,
}

impl ContextReceiver {
    /// Creates a receiver that writes to `incoming` and reports to `meter`.
    pub fn new(incoming: Incoming, meter: Meter) -> ContextReceiver {
        meter.report(false);
        ContextReceiver { incoming, meter }
    }

    /// Completes the transfer and returns the build context. If the cached context turns out to come from a
    /// different client directory, returns `None`, and the caller must repeat the transfer (see
    /// [`Incoming::is_misled`]).
    pub fn done(self) -> Result<Option<Arc<Context>>> {
        self.meter.report(true);
        if self.incoming.is_misled() {
            let _ = self.incoming.done();
            return Ok(None);
        }
        let failed = |source| Cause::Io { operation: "receive", path: "the client's files".into(), source };
        Ok(Some(self.incoming.done().map_err(failed)?))
    }
}

impl Receiver for ContextReceiver {
    type File = File;

    async fn entry(&mut self, entry: Entry) -> io::Result<Option<File>> {
        // Approximate wire size of an entry in bytes, excluding its path.
        const ENTRY_OVERHEAD: usize = 40;
        self.meter.add(entry.path.as_os_str().len() + ENTRY_OVERHEAD);
        self.incoming.entry(entry)
    }

    async fn write(&mut self, file: &mut File, data: Bytes) -> io::Result<()> {
        self.meter.add(data.len());
        self.incoming.write(file, &data)
    }

    async fn finish(&mut self, file: File) -> io::Result<()> {
        self.incoming.finish(file)
    }
}

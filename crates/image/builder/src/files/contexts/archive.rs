//! Contexts uploaded as a tar archive. They are not cached, because an archive is always transferred in full.

use super::{Context, Contexts, open_context};
use crate::error::{Result, io};
use crate::files::copy::expand;
use gantry_linux::root::Root;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

impl Contexts {
    /// Unpacks an optionally compressed tar archive into a temporary context. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the archive is unreadable, malformed or exceeds the extraction limits, or if its files cannot
    /// be written.
    pub fn unpack(&self, archive: impl Read) -> Result<Arc<Context>> {
        let place = self.create_context_dir("archive")?;
        let files = place.files();
        let root = Root::open(&files).map_err(|error| io("open", &files)(error.into()))?;
        // The client's file ownership is irrelevant, so root owns everything.
        expand(archive, Path::new("the context archive"), root, Some((0, 0)))?;
        open_context(place, None)
    }
}

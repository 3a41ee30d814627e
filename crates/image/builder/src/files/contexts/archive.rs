//! Contexts that come as an archive. They are not kept after the build, because there is nothing to compare with before all is here.

use super::{Context, Contexts, open_context};
use crate::error::{Result, io};
use crate::files::copy::expand;
use gantry_linux::root::Root;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

impl Contexts {
    /// Unpacks a tar archive in any compression. Blocks.
    pub fn unpack(&self, archive: impl Read) -> Result<Arc<Context>> {
        let place = self.create_context_dir("archive")?;
        let files = place.files();
        let root = Root::open(&files).map_err(|error| io("open", &files)(error.into()))?;
        // Who had the files on the client's side means nothing here.
        expand(archive, Path::new("the context's archive"), root, Some((0, 0)))?;
        open_context(place, None)
    }
}

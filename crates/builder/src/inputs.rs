//! Inputs are what only the client of a build has.

use crate::config::Built;
use crate::error::{Cause, Result};
use crate::files::contexts::Context;
use crate::journal::Journal;
use crate::permit::Permit;
use gantry_dockerfile::Demand;
use gantry_engine::BoxFuture;
use gantry_images::{Folder, RegistryAuth};
use std::path::PathBuf;
use std::sync::Arc;

/// What the client of a build provides while it runs.
pub trait Inputs: Send + Sync + 'static {
    /// What the client may have of this node.
    fn permit(&self) -> &dyn Permit;

    /// The files of the build context, or of a named one. `demand` tells which of them are needed.
    fn files<'a>(
        &'a self,
        name: Option<&'a str>,
        demand: Demand,
        journal: &'a Journal,
    ) -> BoxFuture<'a, Result<Arc<Context>>>;

    /// The result of another build that is a named context of this one; none if the name means something else.
    fn result<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Option<Arc<Built>>> {
        let _ = name;
        Box::pin(async { None })
    }

    /// The content of a secret, if the client has it.
    fn secret<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Vec<u8>>>>;

    /// A socket of this host that leads to the client's SSH agent, if it offers one. It lives as long as the build.
    fn agent<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<PathBuf>>>;

    /// A folder of the client for a build cache.
    fn cache_folder<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Arc<dyn Folder>>> {
        Box::pin(async move {
            Err(Cause::Unsupported(format!("this client has no folder for a build cache: {path}")).into())
        })
    }

    /// A folder of the client with an image. Most clients offer it as they offer that of a cache.
    fn layout_folder<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Arc<dyn Folder>>> {
        self.cache_folder(name)
    }

    /// Credentials for a registry, if the client has some.
    fn credentials<'a>(&'a self, registry: &'a str) -> BoxFuture<'a, Option<RegistryAuth>>;
}

//! Inputs are what only the client of a build has.

use crate::config::BuiltImage;
use crate::error::{Cause, Result};
use crate::files::contexts::Context;
use crate::policy::BuildPolicy;
use crate::progress::ProgressWriter;
use gantry_dockerfile::RequiredPaths;
use gantry_engine::BoxFuture;
use gantry_images::{BlobDir, RegistryAuth};
use std::path::PathBuf;
use std::sync::Arc;

/// What the client of a build provides while it runs.
pub trait Inputs: Send + Sync + 'static {
    /// What the client may have of this node.
    fn policy(&self) -> &dyn BuildPolicy;

    /// The files of the build context, or of a named one. `demand` tells which of them are needed.
    fn files<'a>(
        &'a self,
        name: Option<&'a str>,
        demand: RequiredPaths,
        progress: &'a ProgressWriter,
    ) -> BoxFuture<'a, Result<Arc<Context>>>;

    /// The result of another build that is a named context of this one; none if the name means something else.
    fn result<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Option<Arc<BuiltImage>>> {
        let _ = name;
        Box::pin(async { None })
    }

    /// The content of a secret, if the client has it.
    fn secret<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Vec<u8>>>>;

    /// A socket of this host that leads to the client's SSH agent, if it offers one. It lives as long as the build.
    fn agent<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<PathBuf>>>;

    /// A folder of the client for a build cache.
    fn cache_dir<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Arc<dyn BlobDir>>> {
        Box::pin(async move {
            Err(Cause::Unsupported(format!("this client has no folder for a build cache: {path}")).into())
        })
    }

    /// A folder of the client with an image. Most clients offer it as they offer that of a cache.
    fn layout_dir<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Arc<dyn BlobDir>>> {
        self.cache_dir(name)
    }

    /// Credentials for a registry, if the client has some.
    fn credentials<'a>(&'a self, registry: &'a str) -> BoxFuture<'a, Option<RegistryAuth>>;
}

//! Client-side build inputs: files, secrets, SSH agents and credentials.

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

/// Access to the client's resources during a build.
pub trait Inputs: Send + Sync + 'static {
    /// Returns the policy that limits this client's use of the node.
    fn policy(&self) -> &dyn BuildPolicy;

    /// Returns the named context, or the main context if `name` is `None`. Only the paths in `demand` are
    /// required.
    fn files<'a>(
        &'a self,
        name: Option<&'a str>,
        demand: RequiredPaths,
        progress: &'a ProgressWriter,
    ) -> BoxFuture<'a, Result<Arc<Context>>>;

    /// If the named context is the output of another build, returns that output. Returns `None` for other
    /// kinds of context.
    fn result<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Option<Arc<BuiltImage>>> {
        let _ = name;
        Box::pin(async { None })
    }

    /// Returns the value of a secret, or `None` if the client does not provide it.
    fn secret<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Vec<u8>>>>;

    /// If the client offers the SSH agent `id`, returns the path of a local socket that forwards to the
    /// agent. The socket exists until the build ends.
    fn agent<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<PathBuf>>>;

    /// Opens a build cache directory on the client.
    fn cache_dir<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Arc<dyn BlobDir>>> {
        Box::pin(async move {
            Err(Cause::Unsupported(format!(
                "this client does not support local build cache directories: {path}"
            ))
            .into())
        })
    }

    /// Opens an OCI layout directory on the client. Defaults to [`Inputs::cache_dir`].
    fn layout_dir<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Arc<dyn BlobDir>>> {
        self.cache_dir(name)
    }

    /// Returns the client's credentials for a registry, if any.
    fn credentials<'a>(&'a self, registry: &'a str) -> BoxFuture<'a, Option<RegistryAuth>>;
}

//! Parses `--cache-from` and `--cache-to`.

use gantry_builder::error::Cause;
use gantry_builder::{CacheLocation, CacheSource, CacheTarget, Result};
use gantry_buildkit::options::{Cache, Options};
use gantry_buildkit::session::{Session, SessionError, Store};
use gantry_engine::BoxFuture;
use gantry_images::BlobDir;
use gantry_model::digest::Digest;
use gantry_model::reference::Reference;
use std::fs::File;
use std::io;
use tokio::io::AsyncRead;
use tokio_util::io::ReaderStream;

/// Buffer size in bytes for streaming blobs.
const CHUNK_SIZE: usize = 256 * 1024;

/// Returns the supported `--cache-from` sources.
pub(crate) fn sources(options: &Options) -> Result<Vec<CacheSource>> {
    let source = |cache: &Cache| match cache.kind.as_str() {
        "registry" => Some(reference(cache).map(CacheSource::Registry)),
        "local" => {
            let digest = cache.attributes.get("digest").and_then(|digest| Digest::parse(digest).ok())?;
            let path = cache.attributes.get("src").cloned().unwrap_or_default();
            Some(Ok(CacheSource::Dir { path, manifest: digest }))
        }
        _ => None,
    };
    options.cache_from.iter().filter_map(source).collect()
}

/// Returns the supported `--cache-to` destinations.
pub(crate) fn targets(caches: &[Cache]) -> Result<Vec<CacheTarget>> {
    let target = |cache: &Cache| {
        let is = |name: &str, value: &str| cache.attributes.get(name).is_some_and(|given| given == value);
        let location = match cache.kind.as_str() {
            "registry" => reference(cache).map(CacheLocation::Registry),
            "local" => Ok(CacheLocation::Dir(cache.attributes.get("dest").cloned().unwrap_or_default())),
            _ => return None,
        };
        let (has_all_stages, may_fail) = (is("mode", "max"), is("ignore-error", "true"));
        Some(location.map(|location| CacheTarget { location, has_all_stages, may_fail }))
    };
    let targets: Vec<CacheTarget> = caches.iter().filter_map(target).collect::<Result<_>>()?;
    // buildx would write the same manifest to both indexes
    // (findings/buildx-two-cache-folders-one-manifest.sh).
    let has_dir = |is_max| {
        targets
            .iter()
            .any(|one| matches!(one.location, CacheLocation::Dir(_)) && one.has_all_stages == is_max)
    };
    if has_dir(true) && has_dir(false) {
        let text = "--cache-to: all type=local caches must have the same mode";
        return Err(Cause::Unsupported(text.to_owned()).into());
    }
    Ok(targets)
}

/// Rejects a cache export that would overwrite an image pushed by the same build.
pub(crate) fn check_no_overlap(caches: &[CacheTarget], pushed: &Reference) -> Result<()> {
    let place = CacheLocation::Registry(pushed.clone().with_default_tag());
    if caches.iter().all(|cache| cache.location != place) {
        return Ok(());
    }
    let text = format!(
        "--cache-to would replace the image {pushed} because the cache has the same tag. Give the cache \
         another tag, or use type=inline"
    );
    Err(Cause::Unsupported(text).into())
}

/// Returns whether an inline cache is requested.
pub(crate) fn is_inline(options: &Options, caches: &[Cache]) -> bool {
    crate::build_args::is_set(options, "BUILDKIT_INLINE_CACHE")
        || caches.iter().any(|cache| cache.kind == "inline")
}

/// Returns the requested cache types that are unsupported.
pub(crate) fn unknown<'a>(options: &'a Options, caches: &'a [Cache]) -> impl Iterator<Item = &'a str> {
    let kinds = options.cache_from.iter().chain(caches).map(|cache| cache.kind.as_str());
    kinds.filter(|kind| !["registry", "local", "inline"].contains(kind))
}

fn reference(cache: &Cache) -> Result<Reference> {
    let missing = || Cause::Client("a cache of type registry needs ref=IMAGE".to_owned());
    let name = cache.attributes.get("ref").ok_or_else(missing)?;
    let parsed = Reference::parse(name).map(Reference::with_default_tag);
    parsed.map_err(|error| Cause::Client(format!("invalid registry cache ref={name}: {error}")).into())
}

/// A blob directory accessed through the client's session.
pub(crate) struct SessionDir {
    pub session: Session,
    pub store: Store,
}

impl BlobDir for SessionDir {
    fn read<'a>(&'a self, blob: &'a Digest) -> BoxFuture<'a, io::Result<Box<dyn AsyncRead + Send + Unpin>>> {
        Box::pin(async move {
            let content = self.session.read_blob(&self.store, blob).await.map_err(io::Error::other)?;
            Ok(Box::new(content) as _)
        })
    }

    fn write<'a>(&'a self, blob: &'a Digest, size: u64, content: File) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let content = ReaderStream::with_capacity(tokio::fs::File::from_std(content), CHUNK_SIZE);
            let written = self.session.write_blob(&self.store, blob, size, content).await;
            written.map_err(|error: SessionError| io::Error::other(error))
        })
    }
}

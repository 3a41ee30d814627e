//! Cache fills: a single download of a missing blob, shared by all clients that request it.
//!
//! Data is written to the storage and to an anonymous file that clients read as it grows. The last byte is
//! withheld until the blob is verified and stored, so a corrupt blob never looks complete. A fill continues
//! if its clients disconnect.

use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use axum::body::Body;
use futures_util::{StreamExt, TryStreamExt, stream};
use gantry_model::digest::Digest;
use gantry_model::error::chain;
use tokio::sync::watch;

use super::{Cache, Result};
use crate::Registry;
use crate::problem::Problem;
use crate::range::{self, Source};
use crate::repository::Name;
use crate::storage::ChunkStream;
use crate::upload::receive;

/// The blob downloads in progress, keyed by repository and digest. The key includes the repository because
/// the upstream registry authorizes blob access separately for each repository.
#[derive(Debug, Default)]
pub(super) struct Fills(Mutex<HashMap<(Name, Digest), watch::Receiver<Progress>>>);

#[derive(Clone, Debug, Default)]
struct Progress {
    /// The temporary file that receives the download, and the blob's total size. `None` until the upstream
    /// has reported the size.
    growing: Option<(Arc<File>, u64)>,
    written: u64,
    end: Option<FillOutcome>,
}

#[derive(Clone, Debug)]
enum FillOutcome {
    Stored,
    Unknown,
    Denied(String),
    Failed(String),
}

impl Fills {
    fn all(&self) -> MutexGuard<'_, HashMap<(Name, Digest), watch::Receiver<Progress>>> {
        self.0.lock()
    }
}

impl Cache {
    /// Fetches a missing blob from the upstream registry. If the download is in progress, returns the blob's
    /// size and a source that streams the data as it arrives. If the blob can already be read from local
    /// storage, returns `None`.
    pub async fn blob(
        self: &Arc<Self>,
        registry: &Arc<Registry>,
        name: &Name,
        digest: Digest,
    ) -> Result<Option<(u64, Source)>> {
        let begin = || self.begin(Arc::clone(registry), name.clone(), digest);
        let mut progress = self.fills.all().entry((name.clone(), digest)).or_insert_with(begin).clone();
        let seen =
            progress.wait_for(|it| it.growing.is_some() || it.end.is_some()).await.map(|it| it.clone());
        let seen = seen.map_err(|error| Problem::Storage(Box::new(error)))?;
        match (seen.end, seen.growing) {
            (None, Some((file, size))) => Ok(Some((
                size,
                Arc::new(move |range| follow(Arc::clone(&file), size, progress.clone(), range)),
            ))),
            (None | Some(FillOutcome::Stored), _) => Ok(None),
            (Some(FillOutcome::Unknown), _) => Err(Problem::BlobUnknown(digest.to_string())),
            (Some(FillOutcome::Denied(reason)), _) => Err(Problem::Denied(reason)),
            (Some(FillOutcome::Failed(reason)), _) => Err(Problem::Waiting(reason)),
        }
    }

    fn begin(
        self: &Arc<Self>,
        registry: Arc<Registry>,
        name: Name,
        digest: Digest,
    ) -> watch::Receiver<Progress> {
        let (cache, (progress, seen)) = (Arc::clone(self), watch::channel(Progress::default()));
        gantry_task::spawn(async move {
            let end = cache.fill(&registry, &name, digest, &progress).await.unwrap_or_else(|problem| {
                tracing::warn!(%digest, problem = chain(&problem), "failed to cache a blob");
                match problem {
                    Problem::Denied(reason) => FillOutcome::Denied(reason),
                    Problem::Waiting(reason) => FillOutcome::Failed(reason),
                    other => FillOutcome::Failed(format!(
                        "failed to fetch {digest} from {}: {other}",
                        cache.link.remote
                    )),
                }
            });
            cache.fills.all().remove(&(name, digest));
            progress.send_modify(|progress| progress.end = Some(end));
        });
        seen
    }

    async fn fill(
        &self,
        registry: &Arc<Registry>,
        name: &Name,
        digest: Digest,
        progress: &watch::Sender<Progress>,
    ) -> Result<FillOutcome> {
        let (peer, target) = (self.link.peer(name).await?, name.clone());
        // The blob may already be cached for another repository.
        if registry.blocking(move |registry| registry.storage.touch(&digest)).await? {
            if !peer.has_blob(&digest).await.map_err(|error| self.link.failed(error))? {
                return Ok(FillOutcome::Unknown);
            }
            let target = target.clone();
            if registry.blocking(move |registry| registry.adopt(&target, &digest)).await? {
                return Ok(FillOutcome::Stored);
            }
        }
        let found = peer.blob(digest).await.map_err(|error| self.link.failed(error))?;
        let Some((size, mut pieces)) = found else { return Ok(FillOutcome::Unknown) };
        // If the size is unknown or zero, there is no last byte to withhold, so clients wait for completion.
        if let Some(size) = size.filter(|size| *size > 0) {
            let file =
                tempfile::tempfile_in(&registry.spool).map_err(|error| Problem::Storage(Box::new(error)))?;
            let file = Arc::new(file);
            progress.send_modify(|progress| progress.growing = Some((Arc::clone(&file), size)));
            pieces = share(pieces, file, progress.clone());
        }
        let intake = registry.blocking(|registry| registry.storage.blob_writer()).await?;
        let (mut intake, received) = receive(intake, Some(digest), Body::from_stream(pieces)).await?;
        received?;
        registry.blocking(move |registry| registry.commit(&target, intake.as_mut(), &digest)).await?;
        Ok(FillOutcome::Stored)
    }
}

/// Copies each chunk of the stream to `file` and publishes the progress.
fn share(pieces: ChunkStream, file: Arc<File>, progress: watch::Sender<Progress>) -> ChunkStream {
    let write = move |piece: bytes::Bytes| {
        let (file, progress) = (Arc::clone(&file), progress.clone());
        let written = gantry_task::spawn_blocking(move || {
            let place = progress.borrow().written;
            file.write_all_at(&piece, place)?;
            progress.send_modify(|progress| progress.written += piece.len() as u64);
            Ok(piece)
        });
        async move { written.await? }
    };
    pieces.and_then(write).boxed()
}

/// Streams `range` of a blob that is still being downloaded into `file`. The last byte is withheld until the
/// blob has been verified and stored.
fn follow(file: Arc<File>, size: u64, progress: watch::Receiver<Progress>, range: Range<u64>) -> ChunkStream {
    let stretches = stream::try_unfold((progress, range), move |(mut progress, range)| async move {
        if range.is_empty() {
            return Ok(None);
        }
        let seen = progress.wait_for(|it| it.written.min(size - 1) > range.start || it.end.is_some()).await;
        let end = match seen.map(|it| it.clone()).map_err(io::Error::other)? {
            Progress { end: None, written, .. } => written.min(size - 1).min(range.end),
            Progress { end: Some(FillOutcome::Stored), .. } => range.end,
            Progress { .. } => return Err(io::Error::other("the blob could not be fetched")),
        };
        Ok(Some((range.start..end, (progress, end..range.end))))
    });
    stretches.map_ok(move |stretch| range::of_file(Arc::clone(&file), stretch)).try_flatten().boxed()
}

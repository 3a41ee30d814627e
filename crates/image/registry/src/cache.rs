//! Pull-through cache for an upstream registry.
//!
//! Content requested by digest is fetched from the upstream registry only once. A tag is resolved at the
//! upstream registry on every request. If the upstream registry fails or is slow, the cached copy is served.
//! A cached manifest may lack its blobs, because a blob is fetched only when a client requests it.

use std::sync::Arc;
use std::time::Duration;

use gantry_model::digest::Digest;

use crate::Registry;
use crate::manifest::{Selector, ServedManifest};
use crate::problem::Problem;
use crate::remote::RemoteClient;
use crate::repository::Name;

mod fill;

type Result<T> = std::result::Result<T, Problem>;

/// How long to wait for the upstream when a cached copy is available.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum interval between updates of a manifest's last-used time.
const TOUCH_INTERVAL: Duration = Duration::from_secs(3600);

/// State of a pull-through cache.
#[derive(Debug)]
pub(crate) struct Cache {
    pub link: RemoteClient,
    /// How long an image is kept after its last pull.
    pub keep: Duration,
    fills: fill::Fills,
}

impl Cache {
    pub fn new(link: RemoteClient, keep: Duration) -> Cache {
        Cache { link, keep, fills: Default::default() }
    }

    /// Waits for the response to the upstream request `asked`. If the request fails or times out and `own`
    /// holds a cached value, returns the cached value.
    async fn or_own<T>(&self, asked: impl Future<Output = Result<T>>, own: Option<T>) -> Result<T> {
        let Some(own) = own else { return asked.await };
        let reason = match tokio::time::timeout(UPSTREAM_TIMEOUT, asked).await {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(problem)) => problem.to_string(),
            Err(_) => format!("no response within {UPSTREAM_TIMEOUT:?}"),
        };
        tracing::warn!(upstream = %self.link.remote, reason, "upstream request failed; serving cached content");
        Ok(own)
    }

    /// Looks up a manifest, fetching it from upstream on a cache miss or if the tag has changed.
    pub async fn manifest(
        &self,
        registry: &Arc<Registry>,
        name: &Name,
        selector: &Selector,
    ) -> Result<ServedManifest> {
        let own = match (registry.find(name, selector).await?, selector) {
            (Some(own), Selector::Digest(_)) => Some(own),
            (own, _) => {
                let known = own.as_ref().map(|own| own.digest);
                self.or_own(self.refresh(registry, name, selector, known), own.map(Some)).await?
            }
        };
        let served =
            own.ok_or_else(|| Problem::ManifestUnknown(format!("{selector} at {}", self.link.remote)))?;
        if served.time.elapsed().is_ok_and(|age| age > TOUCH_INTERVAL.min(self.keep / 10)) {
            let (name, digest) = (name.clone(), served.digest);
            if let Err(problem) =
                registry.blocking(move |registry| registry.touch_manifest(&name, &digest)).await
            {
                tracing::warn!(%problem, "failed to update the last-used time of a cached image");
            }
        }
        Ok(served)
    }

    async fn refresh(
        &self,
        registry: &Arc<Registry>,
        name: &Name,
        selector: &Selector,
        known: Option<Digest>,
    ) -> Result<Option<ServedManifest>> {
        let (peer, text) = (self.link.peer(name).await?, selector.to_string());
        if known.is_none() || peer.digest(&text).await.map_err(|error| self.link.failed(error))? != known {
            let fetched = peer.manifest(&text).await.map_err(|error| self.link.failed(error))?;
            let (name, selector) = (name.clone(), selector.clone());
            let store = move |registry: &Registry| match (fetched, &selector) {
                (Some((media_type, content)), _) => {
                    registry.cache_manifest(&name, &selector, &media_type, &content)
                }
                (None, Selector::Tag(tag)) if known.is_some() => registry.repositories.remove_tag(&name, tag),
                (None, _) => Ok(()),
            };
            registry.blocking(store).await?;
        }
        registry.find(name, selector).await
    }

    /// Returns a repository's tags from the upstream registry, sorted. If the repository does not exist,
    /// returns `None`. If the upstream request fails or times out, returns the cached tags in `own`.
    pub async fn tags(&self, name: &Name, own: Option<Vec<String>>) -> Result<Option<Vec<String>>> {
        let asked =
            async { self.link.peer(name).await?.tags().await.map_err(|error| self.link.failed(error)) };
        let mut tags = self.or_own(asked, own.map(Some)).await?;
        tags.iter_mut().for_each(|tags| tags.sort());
        Ok(tags)
    }

    /// Fetches the referrers of `subject`, such as its signatures.
    pub async fn fetch_referrers(
        &self,
        registry: &Arc<Registry>,
        name: &Name,
        subject: &Digest,
    ) -> Result<()> {
        let asked = async {
            let listed = self.link.peer(name).await?.referrers(subject).await;
            for digest in listed.map_err(|error| self.link.failed(error))? {
                self.manifest(registry, name, &Selector::Digest(digest)).await?;
            }
            Ok(())
        };
        let own = registry.find(name, &Selector::Digest(*subject)).await?;
        self.or_own(asked, own.map(drop)).await
    }
}

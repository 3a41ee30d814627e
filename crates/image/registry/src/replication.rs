//! Asynchronous replication of outbox entries over the standard distribution protocol.
//!
//! Each replica has one task, which wakes on a change or on a retry timer. An entry is removed once the
//! replica acknowledges it. A push never waits for a replica.

use crate::Registry;
use crate::manifest::{Selector, ServedManifest, references};
use crate::outbox::{Change, ChangeKind, Outbox};
use crate::problem::Problem;
use crate::repository::Name;
use gantry_images::client::Peer;
use gantry_model::backoff::Backoff;
use gantry_model::digest::Digest;
use gantry_model::error::chain;
use std::collections::HashSet;
use std::sync::Arc;

type Result<T> = std::result::Result<T, Problem>;

/// The delay after a failure. Its maximum is also the interval of checks without a change, because storage
/// listings can be eventually consistent, so an earlier listing may have missed a new entry.
const BACKOFF: Backoff = Backoff::from_millis(250, 60_000);

/// The replication task for one replica.
#[derive(Debug)]
pub(crate) struct Sender {
    pub registry: Arc<Registry>,
    pub outbox: Arc<Outbox>,
}

impl Sender {
    /// Sends queued changes to the replica until the future is dropped.
    pub async fn run(self) {
        let replica = &self.outbox.link.remote;
        let (mut pause, mut stuck) = (None, String::new());
        loop {
            match self.round(&mut stuck).await {
                Ok(()) if pause.take().is_some() => tracing::info!(%replica, "the replica has caught up"),
                Ok(()) => {}
                Err(problem) => {
                    let waiting = self.blocking(Outbox::entries).await.map(|entries| entries.len()).ok();
                    tracing::warn!(%replica, waiting, reason = chain(&problem), "replication failed; changes remain queued");
                    pause = Some(BACKOFF.after(pause.unwrap_or_default()));
                    // Enforce a minimum delay so that frequent pushes do not hammer a failing replica.
                    tokio::time::sleep(BACKOFF.initial).await;
                }
            }
            let _timed_out =
                tokio::time::timeout(pause.unwrap_or(BACKOFF.max), self.outbox.wake.notified()).await;
        }
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Outbox) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let outbox = Arc::clone(&self.outbox);
        self.registry.blocking(move |_| work(&outbox)).await
    }

    /// Tries once to send each outbox entry. If an entry fails with a transient error, stops at that entry.
    /// The next call starts after the failed entry, so that one failing entry cannot block the rest of the
    /// outbox.
    async fn round(&self, stuck: &mut String) -> Result<()> {
        let outbox = Arc::clone(&self.outbox);
        self.registry.blocking(move |registry| begin(registry, &outbox)).await?;
        let mut outcome = Ok(());
        let mut entries = self.blocking(Outbox::entries).await?;
        let tried = entries.partition_point(|entry| entry <= stuck);
        entries.rotate_left(tried);
        for entry in entries {
            match self.deliver(entry.clone()).await {
                Err(problem) if problem.may_pass() => {
                    *stuck = entry;
                    return Err(problem);
                }
                Err(problem) => outcome = Err(problem),
                Ok(()) => {}
            }
        }
        outcome
    }

    async fn deliver(&self, entry: String) -> Result<()> {
        let read = entry.clone();
        if let Some(change) = self.blocking(move |outbox| outbox.change(&read)).await? {
            let name = Name::parse(&change.repository)?;
            let peer = self.outbox.link.peer(&name).await?;
            let tags = change.tags.into_iter().map(Selector::Tag);
            for selector in change.digest.map(Selector::Digest).into_iter().chain(tags) {
                match (change.act, self.registry.find(&name, &selector).await?) {
                    (ChangeKind::Push, Some(found)) => self.push(&peer, &name, &selector, found).await?,
                    (ChangeKind::Delete, None) => self.delete(&peer, &name, &selector).await?,
                    // The change failed or was undone by a later one.
                    (ChangeKind::Push, None) | (ChangeKind::Delete, Some(_)) => {}
                }
            }
        }
        self.blocking(move |outbox| outbox.remove(&entry)).await
    }

    async fn delete(&self, peer: &Peer, name: &Name, selector: &Selector) -> Result<()> {
        let link = &self.outbox.link;
        if !peer.delete(&selector.to_string()).await.map_err(|error| link.failed(error))? {
            tracing::warn!(replica = %link.remote, repository = name.as_str(), %selector, "failed to replicate the deletion of a tag or manifest because the replica does not support deleting it");
        }
        Ok(())
    }

    /// Pushes all content that a manifest references, then the manifest itself. Uses an explicit stack
    /// because indexes can nest to any depth.
    async fn push(&self, peer: &Peer, name: &Name, selector: &Selector, top: ServedManifest) -> Result<()> {
        let failed = |error| self.outbox.link.failed(error);
        let (mut open, mut entered) = (vec![(selector.clone(), top)], HashSet::new());
        while let Some((selector, found)) = open.pop() {
            let (digest, is_first_visit) = (found.digest, entered.insert(found.digest));
            if peer.digest(&selector.to_string()).await.map_err(failed)? == Some(digest) {
                continue;
            }
            let content = self.registry.blocking(move |registry| registry.read_manifest(&digest)).await?;
            let needed = references(&found.media_type, &content)?;
            if is_first_visit && !needed.manifests.is_empty() {
                open.push((selector, found));
                for child in needed.manifests.into_iter().map(Selector::Digest) {
                    open.extend(self.registry.find(name, &child).await?.map(|found| (child, found)));
                }
                continue;
            }
            for blob in needed.blobs {
                self.push_blob(peer, blob).await?;
            }
            peer.put_manifest(&selector.to_string(), &found.media_type, content).await.map_err(failed)?;
        }
        Ok(())
    }

    async fn push_blob(&self, peer: &Peer, digest: Digest) -> Result<()> {
        let failed = |error| self.outbox.link.failed(error);
        if peer.has_blob(&digest).await.map_err(failed)? {
            return Ok(());
        }
        let stat = self.registry.blocking(move |registry| registry.storage.stat(&digest)).await?;
        let size = stat.ok_or_else(|| Problem::BlobUnknown(digest.to_string()))?.size;
        let storage = Arc::clone(&self.registry.storage);
        peer.put_blob(&digest, size, move || storage.read(&digest, 0..size)).await.map_err(failed)
    }
}

/// Queues all existing content for a new replica.
fn begin(registry: &Registry, outbox: &Outbox) -> Result<()> {
    if outbox.has_begun()? {
        return Ok(());
    }
    registry.storage.settle()?;
    for name in registry.repositories.names()? {
        let mut tags = registry.repositories.tagged(&name)?;
        for digest in registry.repositories.manifests(&name)? {
            let (repository, tags) = (name.as_str().to_owned(), tags.remove(&digest).unwrap_or_default());
            outbox.record(&Change { repository, act: ChangeKind::Push, digest: Some(digest), tags })?;
        }
    }
    outbox.begin()
}

//! Cleanup calls that undo earlier plugin calls, such as the `Unmount` for a `Mount`. A missed cleanup leaves
//! a disk attached or an address allocated forever.
//!
//! ```text
//! register ──► open ──(release, or holder missing at startup)──► due ──(plugin reachable)──► sent
//! ```
//!
//! A *holder* is the volume mount, endpoint or network that owns a resource. When a holder is released, its
//! cleanups are queued in reverse order of registration.
//!
//! A late or repeated cleanup could free an address that the plugin has since reallocated. Network and IPAM
//! plugins therefore receive their queued cleanups in order and before any new request. A cleanup is also
//! never sent twice, regardless of the response.

use crate::cleanup_log::{CleanupLog, DueCleanup, PendingCleanup};
use crate::client::{EmptyResponse, Plugin};
use crate::error::{Error, Result};
use crate::kind::Kind;
use crate::plugins::Plugins;
use gantry_model::error::chain;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Interval between retries for unreachable plugins.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long to retry a cleanup call while the plugin is unreachable. After this time, the plugin is assumed
/// to have been removed, and the call is discarded.
const CLEANUP_EXPIRY: Duration = Duration::from_secs(7 * 24 * 3600);

/// A handle to the node's pending plugin cleanups.
#[derive(Debug, Clone, Copy)]
pub struct PendingCleanups<'a> {
    pub(crate) plugins: &'a Plugins,
    pub(crate) log: &'a CleanupLog,
}

impl Plugins {
    /// Returns a handle to the pending cleanups.
    pub fn pending_cleanups(&self) -> PendingCleanups<'_> {
        PendingCleanups { plugins: self, log: self.cleanup_log() }
    }
}

impl PendingCleanups<'_> {
    /// Registers a cleanup call to send to the plugin when `holder` (a mount, endpoint or network) is
    /// released.
    ///
    /// # Errors
    ///
    /// Returns [`Error::CleanupLog`] if the record cannot be written. The cleanup is still registered in
    /// memory.
    pub fn register(
        &self,
        holder: &str,
        plugin: &Plugin,
        kind: Kind,
        method: &str,
        request: Value,
    ) -> Result<()> {
        let cleanup =
            PendingCleanup { plugin: plugin.name().to_owned(), kind, method: method.to_owned(), request };
        self.log.change(holder, |account| account.pending.push(cleanup))
    }

    /// Calls a plugin method and registers a cleanup call that undoes the method. The cleanup is recorded
    /// before the method is called, so that a crash cannot leak the resource. If the method fails, the
    /// cleanup is discarded only when the failed call is certain to have had no effect.
    ///
    /// # Errors
    ///
    /// Fails if the cleanup cannot be recorded or [`Plugin::call`] fails.
    pub async fn call_with_cleanup<A: DeserializeOwned>(
        &self,
        holder: &str,
        (plugin, kind): (&Plugin, Kind),
        (method, request): (&str, Value),
        (undo, undo_request): (&str, Value),
    ) -> Result<A> {
        let answer = match self.register(holder, plugin, kind, undo, undo_request) {
            Ok(()) => plugin.call(method, &request).await,
            Err(error) => Err(error),
        };
        if answer.as_ref().is_err_and(|error| error.is_refusal() || error.is_undelivered()) {
            // Report the call's error instead. A leftover file only causes one unnecessary cleanup call.
            let _ = self.log.change(holder, |account| drop(account.pending.pop()));
        }
        answer
    }

    /// Attaches arbitrary data to the cleanup record of `holder`, for retrieval with [`Self::recall`]. The
    /// data is kept as long as the holder has registered cleanups.
    ///
    /// # Errors
    ///
    /// Returns [`Error::CleanupLog`] if the record cannot be written.
    pub fn remember(&self, holder: &str, memo: &impl Serialize) -> Result<()> {
        self.log.change(holder, |account| account.memo = serde_json::to_value(memo).unwrap_or_default())
    }

    /// Returns the data stored by [`Self::remember`], if any.
    pub fn recall<T: DeserializeOwned>(&self, holder: &str) -> Option<T> {
        T::deserialize(&self.log.open.lock().get(holder)?.memo).ok()
    }

    /// Syncs a holder's record to disk, so that it survives a power failure as well as a daemon crash.
    ///
    /// # Errors
    ///
    /// Returns [`Error::CleanupLog`] if the record or its directories cannot be opened or synced.
    pub fn flush(&self, holder: &str) -> Result<()> {
        self.log.flush(holder)
    }

    /// Sends the cleanup calls registered for `holder` (a mount, endpoint or network) and waits for them.
    /// Calls that cannot be delivered are retried later.
    pub fn release(&self, holder: &str) {
        let lanes = self.log.close(holder);
        // A hung plugin must not block daemon startup.
        if self.log.is_worker_started.load(Ordering::Relaxed) {
            lanes.iter().for_each(|lane| drop(crate::wait(self.drain_lane(lane))));
        }
    }

    /// Queues the cleanup calls of holders (mounts, endpoints or networks) that no longer exist. Only holders
    /// whose name starts with `prefix` are checked. The callback `exists` receives the name without the
    /// prefix and returns whether the holder still exists.
    pub fn release_orphans(&self, prefix: &str, exists: impl Fn(&str) -> bool) {
        let holders: Vec<String> = self.log.open.lock().keys().cloned().collect();
        for holder in holders.iter().filter(|it| it.strip_prefix(prefix).is_some_and(|rest| !exists(rest))) {
            self.log.close(holder);
        }
    }

    /// Sends all queued cleanup calls to a network or IPAM plugin. Call this before any other request to the
    /// plugin.
    ///
    /// # Errors
    ///
    /// Fails if an unexpired cleanup cannot be delivered because the plugin is missing, disabled or
    /// unreachable.
    pub async fn catch_up(&self, plugin: &Plugin) -> Result<()> {
        self.drain_lane(plugin.name()).await
    }

    /// Returns a future that runs forever and retries undelivered cleanup calls. Before this method is
    /// called, [`Self::release`] only queues cleanup calls. Afterward, it also sends them immediately.
    pub fn start_worker(&self) -> impl Future<Output = ()> + Send + use<> {
        self.log.is_worker_started.store(true, Ordering::Relaxed);
        let plugins = self.plugins.clone();
        async move {
            let (mut payments, mut busy) = (tokio::task::JoinSet::new(), BTreeSet::new());
            loop {
                for lane in plugins
                    .pending_cleanups()
                    .log
                    .lanes()
                    .into_iter()
                    .filter(|lane| busy.insert(lane.clone()))
                {
                    let plugins = plugins.clone();
                    payments.spawn(async move {
                        let _absent = plugins.pending_cleanups().drain_lane(&lane).await;
                        lane
                    });
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
                while let Some(Ok(lane)) = payments.try_join_next() {
                    busy.remove(&lane);
                }
            }
        }
    }

    /// Sends the cleanup calls in the queue named `lane`, oldest first. Stops and returns an error if a call
    /// cannot be delivered.
    async fn drain_lane(&self, lane: &str) -> Result<()> {
        let _alone = self.log.lock_lane(lane).await;
        while let Some(due) = self.log.first(lane) {
            match self.send(&due).await {
                Ok(()) => {}
                Err(error)
                    if error.is_undelivered() && due.since.elapsed().unwrap_or_default() < CLEANUP_EXPIRY =>
                {
                    return Err(error);
                }
                Err(error) => tracing::warn!(error = chain(&error), "failed to release a plugin resource"),
            }
            self.log.forget(&due);
        }
        Ok(())
    }

    async fn send(&self, due: &DueCleanup) -> Result<()> {
        let PendingCleanup { plugin, kind, method, request } = &due.cleanup;
        let plugin = self.plugins.find(*kind, plugin).await?;
        plugin.reach().await?;
        // Remove the record first, so that the cleanup is not resent after a crash.
        self.log.unfile(due);
        let sent = plugin.call::<EmptyResponse>(method, request).await.map(drop);
        if sent.as_ref().is_err_and(Error::is_undelivered) {
            self.log.file(due);
        }
        sent
    }
}

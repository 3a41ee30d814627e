//! Debts: calls that undo earlier ones, such as the `Unmount` for a `Mount`. A plug-in that misses one keeps a disk
//! attached or an address taken for ever.
//!
//! ```text
//! owe ──► open ──(settle; at a start: its holder is gone)──► due ──(its plug-in listens)──► sent
//! ```
//!
//! A holder is whatever has the thing: one use of a volume, an endpoint, a network. Its debts become due in reverse order. A
//! network or IPAM plug-in gets its due ones in that order and before any new request, or else a late release would free an
//! address that it has given again. For the same reason a request is never sent twice, whatever its answer.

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

/// How often absent plug-ins are looked for.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// After this time a plug-in that has not come back is taken as removed.
const CLEANUP_EXPIRY: Duration = Duration::from_secs(7 * 24 * 3600);

/// What is owed to the plug-ins of a node.
#[derive(Debug, Clone, Copy)]
pub struct PendingCleanups<'a> {
    pub(crate) plugins: &'a Plugins,
    pub(crate) log: &'a CleanupLog,
}

impl Plugins {
    /// What is owed to them.
    pub fn pending_cleanups(&self) -> PendingCleanups<'_> {
        PendingCleanups { plugins: self, log: self.cleanup_log() }
    }
}

impl PendingCleanups<'_> {
    /// Notes a call that has to be made when the holder is done.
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

    /// Makes a call, and owes the one that undoes it. The debt is noted first, so no death comes in between. It stands
    /// unless the call certainly had no effect.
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
            // The call's error matters more. A file that stays costs one needless call.
            let _ = self.log.change(holder, |account| drop(account.pending.pop()));
        }
        answer
    }

    /// Keeps what a holder with debts has got, as long as they are open.
    pub fn remember(&self, holder: &str, memo: &impl Serialize) -> Result<()> {
        self.log.change(holder, |account| account.memo = serde_json::to_value(memo).unwrap_or_default())
    }

    /// What was remembered for a holder.
    pub fn recall<T: DeserializeOwned>(&self, holder: &str) -> Option<T> {
        T::deserialize(&self.log.open.lock().get(holder)?.memo).ok()
    }

    /// Waits until the disk has a holder's account. Otherwise it survives only the daemon for certain.
    pub fn flush(&self, holder: &str) -> Result<()> {
        self.log.flush(holder)
    }

    /// Pays the debts of a holder. What cannot be paid now is paid later. Blocks, if there are any.
    pub fn release(&self, holder: &str) {
        let lanes = self.log.close(holder);
        // A plug-in that hangs must not hold up the start of the daemon.
        if self.log.is_worker_started.load(Ordering::Relaxed) {
            lanes.iter().for_each(|lane| drop(crate::wait(self.drain_lane(lane))));
        }
    }

    /// Makes the debts of all holders due whose name begins with a prefix, unless they still exist.
    pub fn release_orphans(&self, prefix: &str, exists: impl Fn(&str) -> bool) {
        let holders: Vec<String> = self.log.open.lock().keys().cloned().collect();
        for holder in holders.iter().filter(|it| it.strip_prefix(prefix).is_some_and(|rest| !exists(rest))) {
            self.log.close(holder);
        }
    }

    /// Pays all that is due to a network or IPAM plug-in. Call this before it is asked for anything.
    pub async fn catch_up(&self, plugin: &Plugin) -> Result<()> {
        self.drain_lane(plugin.name()).await
    }

    /// From now on, debts are paid when they are settled. The future pays the others, and never ends.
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

    /// Pays the due debts of a lane, the oldest first. Ends with an error at the first that cannot be delivered.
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
                Err(error) => tracing::warn!(error = chain(&error), "give something back"),
            }
            self.log.forget(&due);
        }
        Ok(())
    }

    async fn send(&self, due: &DueCleanup) -> Result<()> {
        let PendingCleanup { plugin, kind, method, request } = &due.cleanup;
        let plugin = self.plugins.find(*kind, plugin).await?;
        plugin.reach().await?;
        // From here on, the next daemon must not send it again.
        self.log.unfile(due);
        let sent = plugin.call::<EmptyResponse>(method, request).await.map(drop);
        if sent.as_ref().is_err_and(Error::is_undelivered) {
            self.log.file(due);
        }
        sent
    }
}

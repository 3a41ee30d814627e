//! Supervises the resolver and resends all DNS names whenever it starts ([`crate::dns`]).

use super::Networks;
use crate::error::{NetworkError, Result};
use crate::store::SandboxRecord;
use std::io;
use std::sync::Arc;

impl Networks {
    /// Ensures that the resolver is running, matches the daemon's version and has all DNS names.
    pub(super) fn start_dns(&self) {
        if !self.dns.enabled() {
            return;
        }
        self.dns.begin();
        if let Err(error) = self.repair_dns() {
            tracing::error!(
                cause = crate::chain(&error),
                "failed to start the resolver; container DNS is temporarily unavailable"
            );
        }
    }

    /// Supervises the resolver until `Networks` is dropped.
    pub(super) fn watch_dns(self: &Arc<Self>) {
        if let Some(resolver) = self.dns.supervisor() {
            gantry_helper::watch(Arc::downgrade(self), resolver, Self::start_dns);
        }
    }

    fn repair_dns(&self) -> Result<()> {
        let mut inherited = self.dns.inherit();
        let inside = |error: NetworkError| io::Error::other(crate::chain(&error));
        let served = self.dns.connect(|command| self.outside(|| command.spawn()).map_err(inside)?)?;
        let records: Vec<SandboxRecord> = self.lock().sandboxes.values().cloned().collect();
        self.dns.resync(&served, &records)?;
        for id in records.iter().map(|record| &record.spec.id) {
            // A concurrently removed sandbox no longer needs DNS names.
            if let Err(error) = self.send_names_with(id, &mut inherited)
                && self.lock().sandboxes.contains_key(id)
            {
                tracing::warn!(container = %id, cause = crate::chain(&error), "failed to set up DNS for the container");
            }
        }
        Ok(())
    }
}

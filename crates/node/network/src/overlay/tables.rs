//! The tables inside this node's sandboxes that translate virtual addresses ([`super::vip`]), and how they
//! follow the services.
//!
//! Each table is written through a socket that was opened in the sandbox's namespace and stays open. Entering
//! the namespace and opening a socket for each change would take ten times as long as the change itself.
//! Closing a socket shortly after a deletion takes 13 ms, because the kernel then waits until no processor
//! uses the deleted data.

use super::Overlay;
use super::vip::{self, ExistingTable, Updates, VipRules};
use crate::error::{NetworkError, Result, kernel};
use crate::firewall::FAMILIES;
use crate::networks::Networks;
use crate::store::SandboxRecord;
use gantry_linux::netlink::Socket;
use gantry_linux::netns::NetNs;
use gantry_linux::nft;
use std::sync::Arc;

/// The table of one sandbox.
#[derive(Debug)]
pub(super) struct SandboxTable {
    /// Its content.
    says: VipRules,
    /// A netfilter socket in the sandbox's namespace.
    socket: Socket,
}

impl Overlay {
    /// Registers a new sandbox, whose namespace has no table yet.
    pub(crate) fn begin_sandbox(&self, id: &str, mut socket: Socket) {
        socket.release_buffer();
        self.lock().tables.insert(id.to_owned(), SandboxTable { says: VipRules::default(), socket });
    }

    /// Forgets a sandbox. Otherwise the socket would keep its namespace alive.
    pub(crate) fn forget_sandbox(&self, id: &str) {
        let table = self.lock().tables.remove(id);
        drop(table);
    }

    /// The desired content of a sandbox's table.
    fn rules_of(&self, record: &SandboxRecord) -> VipRules {
        let known = self.lock();
        let networks = record.endpoints.iter().map(|e| e.endpoint.network_id.as_str());
        let services = networks.filter_map(|id| Some((id.to_owned(), Arc::clone(known.services.get(id)?))));
        VipRules::new(services)
    }

    /// Updates a sandbox's table. `old` is its present content, if that is known.
    fn write_table(
        &self,
        socket: &mut Socket,
        old: Option<&VipRules>,
        wanted: &VipRules,
        updates: &mut Updates,
    ) -> Result<()> {
        let update = old.map(|old| updates.between(&self.table, old, wanted));
        for (number, family) in FAMILIES.into_iter().enumerate() {
            // The table may come from an earlier daemon.
            let is_there = match old {
                Some(old) => old.has(family),
                None => nft::table_exists(socket, family, &self.table).map_err(kernel("of a sandbox"))?,
            };
            if !is_there && !wanted.has(family) {
                continue;
            }
            let changed = update.map(|update| update.transactions[number].clone().commit(socket));
            if !matches!(changed, Some(Ok(()))) {
                // Someone else may have deleted the table.
                let anew = vip::table(&self.table, family, wanted, ExistingTable::Something);
                anew.commit(socket).map_err(kernel("of a sandbox"))?;
            }
        }
        let loses = update.is_none_or(|update| update.loses);
        if loses && socket.has_connections().map_err(kernel("of a sandbox"))? {
            socket.delete_connections(|e| wanted.is_stale(e)).map_err(kernel("of a sandbox"))?;
        }
        Ok(())
    }
}

/// Whether a table need not be written. If there is no entry for it, only an earlier daemon can have written
/// it.
fn agrees(table: Option<&SandboxTable>, wanted: &VipRules) -> bool {
    table.map_or(wanted.is_empty(), |table| table.says.is_same(wanted))
}

impl Networks {
    /// Makes a sandbox's table match the services of its present networks.
    pub(crate) fn update_sandbox(&self, id: &str) -> Result<()> {
        self.update_sandboxes(&[id.to_owned()])
    }

    /// The same for several sandboxes. Continues after a failure, and returns the last one.
    pub(super) fn update_sandboxes(&self, ids: &[String]) -> Result<()> {
        let (mut updates, mut failure) = (Updates::default(), None);
        for id in ids.iter().filter(|id| self.is_outdated(id)) {
            failure = self.update_one(id, &mut updates).err().or(failure);
        }
        failure.map_or(Ok(()), Err)
    }

    /// Whether the table of a sandbox may need an update. A table that is being written counts as unknown, so
    /// that no change is missed.
    fn is_outdated(&self, id: &str) -> bool {
        let inner = self.lock();
        inner.sandboxes.get(id).is_some_and(|record| {
            let wanted = self.overlay.rules_of(record);
            !agrees(self.overlay.lock().tables.get(id), &wanted)
        })
    }

    /// Skips sandboxes that are being created, because their creator writes the table, and those that are
    /// being removed.
    fn update_one(&self, id: &str, updates: &mut Updates) -> Result<()> {
        self.locks.hold(id, || {
            let wanted = {
                let inner = self.lock();
                let record = inner.sandboxes.get(id).filter(|_| !inner.building.contains(id));
                record.map(|record| self.overlay.rules_of(record))
            };
            let Some(wanted) = wanted else { return Ok(()) };
            match self.write_sandbox(id, wanted, updates) {
                Err(_) if !self.lock().sandboxes.contains_key(id) => Ok(()),
                other => other,
            }
        })
    }

    /// The caller holds the sandbox's lock.
    fn write_sandbox(&self, id: &str, wanted: VipRules, updates: &mut Updates) -> Result<()> {
        let table = self.overlay.lock().tables.remove(id);
        let (old, mut socket) = match table {
            table if agrees(table.as_ref(), &wanted) => {
                self.overlay.lock().tables.extend(table.map(|table| (id.to_owned(), table)));
                return Ok(());
            }
            Some(table) => (Some(table.says), table.socket),
            None => {
                let netns = NetNs::open(&self.store.netns(id)).map_err(NetworkError::from)?;
                (None, netns.run(Socket::netfilter)?.map_err(kernel("of a sandbox"))?)
            }
        };
        self.overlay.write_table(&mut socket, old.as_ref(), &wanted, updates)?;
        socket.release_buffer();
        let table = (!wanted.is_empty()).then_some(SandboxTable { says: wanted, socket });
        self.overlay.lock().tables.extend(table.map(|table| (id.to_owned(), table)));
        Ok(())
    }
}

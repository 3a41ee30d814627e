//! Keeps each sandbox's nftables table in sync with the services. The table translates virtual IPs (see
//! [`super::vip`]).
//!
//! Each table is written through a long-lived socket in the sandbox's namespace, because a new socket per
//! update would be too slow. Entering the namespace and opening a socket takes ten times as long as the
//! update itself. Closing a socket shortly after an nftables deletion takes 13 ms, because the kernel waits
//! for an RCU grace period.

use super::Overlay;
use super::vip::{self, ExistingTable, Updates, VipRules};
use crate::error::{NetworkError, Result, kernel};
use crate::firewall::FAMILIES;
use crate::store::SandboxRecord;
use gantry_linux::netlink::Socket;
use gantry_linux::netns::NetNs;
use gantry_linux::nft;
use gantry_model::id::SandboxId;
use std::path::Path;
use std::sync::Arc;

/// A sandbox's nftables table, with the socket used to update it.
#[derive(Debug)]
pub(super) struct SandboxTable {
    /// The rules last written to the table.
    says: VipRules,
    /// A netfilter socket in the sandbox's namespace.
    socket: Socket,
}

impl Overlay {
    /// Registers a new sandbox, whose namespace has no table yet.
    pub(crate) fn begin_sandbox(&self, id: &SandboxId, mut socket: Socket) {
        socket.release_buffer();
        self.lock().tables.insert(id.clone(), SandboxTable { says: VipRules::default(), socket });
    }

    /// Drops a sandbox's state, including the socket that would keep its namespace alive.
    pub(crate) fn forget_sandbox(&self, id: &SandboxId) {
        let table = self.lock().tables.remove(id);
        drop(table);
    }

    /// Returns the desired rules for a sandbox's table.
    pub(crate) fn rules_of(&self, record: &SandboxRecord) -> VipRules {
        let known = self.lock();
        let networks = record.endpoints.iter().map(|e| &e.endpoint.network_id);
        let services = networks.filter_map(|id| Some((id.clone(), Arc::clone(known.services.get(id)?))));
        VipRules::new(services)
    }

    /// Returns whether a sandbox's table may differ from the desired rules.
    pub(crate) fn is_outdated(&self, record: &SandboxRecord) -> bool {
        let wanted = self.rules_of(record);
        !agrees(self.lock().tables.get(&record.spec.id), &wanted)
    }

    /// Writes the table of the sandbox whose namespace is mounted at `netns`. The caller holds the sandbox's
    /// lock.
    pub(crate) fn write_sandbox(
        &self,
        id: &SandboxId,
        netns: &Path,
        wanted: VipRules,
        updates: &mut Updates,
    ) -> Result<()> {
        let table = self.lock().tables.remove(id);
        let (old, mut socket) = match table {
            table if agrees(table.as_ref(), &wanted) => {
                self.lock().tables.extend(table.map(|table| (id.clone(), table)));
                return Ok(());
            }
            Some(table) => (Some(table.says), table.socket),
            None => {
                let netns = NetNs::open(netns).map_err(NetworkError::from)?;
                (None, netns.run(Socket::netfilter)?.map_err(kernel("sandbox"))?)
            }
        };
        self.write_table(&mut socket, old.as_ref(), &wanted, updates)?;
        socket.release_buffer();
        let table = (!wanted.is_empty()).then_some(SandboxTable { says: wanted, socket });
        self.lock().tables.extend(table.map(|table| (id.clone(), table)));
        Ok(())
    }

    /// Updates a sandbox's table. `old` holds its current rules, if known.
    fn write_table(
        &self,
        socket: &mut Socket,
        old: Option<&VipRules>,
        wanted: &VipRules,
        updates: &mut Updates,
    ) -> Result<()> {
        let update = old.map(|old| updates.between(&self.table, old, wanted));
        for (number, family) in FAMILIES.into_iter().enumerate() {
            // The table may be left over from a previous daemon.
            let is_there = match old {
                Some(old) => old.has(family),
                None => nft::table_exists(socket, family, &self.table).map_err(kernel("sandbox"))?,
            };
            if !is_there && !wanted.has(family) {
                continue;
            }
            let changed = update.map(|update| update.transactions[number].clone().commit(socket));
            if !matches!(changed, Some(Ok(()))) {
                // The table may have been deleted externally.
                let anew = vip::table(&self.table, family, wanted, ExistingTable::Something);
                anew.commit(socket).map_err(kernel("sandbox"))?;
            }
        }
        let loses = update.is_none_or(|update| update.loses);
        if loses && socket.has_connections().map_err(kernel("sandbox"))? {
            socket.delete_connections(|e| wanted.is_stale(e)).map_err(kernel("sandbox"))?;
        }
        Ok(())
    }
}

/// Returns whether a sandbox's cached table matches `wanted`. A sandbox with no cached table is treated as up
/// to date only if `wanted` is empty.
fn agrees(table: Option<&SandboxTable>, wanted: &VipRules) -> bool {
    table.map_or(wanted.is_empty(), |table| table.says.is_same(wanted))
}

//! What a collector has to know about volumes, and the removal that it uses.

use super::{LOCAL, Volumes};
use crate::context::blocking;
use crate::dirs::{is_mount_point, tree_size};
use crate::error::Result;
use crate::record::{Table, VolumeRecord};
use crate::request::{Filters, VolumeView};
use gantry_model::id::ContainerId;
use jiff::Timestamp;

/// A volume, with what decides about its collection.
#[derive(Debug, Clone)]
pub struct VolumeGcInfo {
    /// The volume.
    pub volume: VolumeView,
    /// The ids of the containers that refer to it.
    pub containers: Vec<ContainerId>,
}

/// What is in a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contents {
    /// Nothing.
    Empty,
    /// Files of so many bytes.
    Files(u64),
    /// It only leads to another place: by its driver, its options, a mount or a link.
    Elsewhere,
}

impl VolumeView {
    /// Looks into the volume. Blocks.
    pub fn contents(&self) -> Contents {
        let mut dirs = self.mountpoint.ancestors().take(2);
        let leads_away = dirs.any(|dir| dir.is_symlink() || is_mount_point(dir));
        if leads_away || self.driver != LOCAL || !super::local::is_dir(&self.options) {
            return Contents::Elsewhere;
        }
        match std::fs::read_dir(&self.mountpoint).map(|mut entries| entries.next()) {
            Ok(None) => Contents::Empty,
            _ => Contents::Files(tree_size(&self.mountpoint)),
        }
    }
}

impl Volumes {
    /// All volumes with their users.
    pub fn gc_info(&self) -> Result<Vec<VolumeGcInfo>> {
        let mut users = self.users();
        let stock = |volume: VolumeView| {
            let containers = users.remove(&volume.name).into_iter().flatten().collect();
            VolumeGcInfo { volume, containers }
        };
        Ok(self.list(&Filters::new())?.into_iter().map(stock).collect())
    }

    /// Removes an anonymous volume for a collector, unless it was used since it was seen. Returns whether it did.
    pub async fn collect(&self, seen: &VolumeView, contents: Contents) -> Result<bool> {
        let _alone = self.inner.locks.acquire(&seen.name).await;
        // A container notes its release before it lets go, so the users are looked at first.
        let is_used = self.inner.users.lock().contains_key(&seen.name);
        let is_same = |now: &VolumeRecord| (now.created, now.released) == (seen.created, seen.released);
        let Some(record) = self.known(&seen.name).filter(|now| now.anonymous && !is_used && is_same(now))
        else {
            return Ok(false);
        };
        let view = seen.clone();
        if blocking("looking into a volume", move || Ok(view.contents())).await? != contents {
            return Ok(false);
        }
        self.drop_unused(record).await.map(|()| true)
    }

    /// Notes that a container which is being removed has used volumes that other containers left. It is still their user,
    /// so nobody removes them meanwhile.
    pub(crate) fn record_release(&self, container: &ContainerId, used: Timestamp) {
        let users = self.inner.users.lock();
        let own: Vec<String> = users
            .iter()
            .filter(|(_, users)| users.contains(container))
            .map(|(name, _)| name.clone())
            .collect();
        drop(users);
        for record in own.iter().filter_map(|name| self.known(name)).filter(|known| known.released.is_some())
        {
            let record = VolumeRecord { released: record.released.max(Some(used)), ..record };
            drop(self.inner.context.records.put(Table::Volumes, &record.name, &record));
            self.know(record);
        }
    }
}

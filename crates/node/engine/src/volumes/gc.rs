//! Garbage collection support for volumes.

use super::{LOCAL, Volumes};
use crate::context::blocking;
use crate::dirs::{is_mount_point, tree_size};
use crate::error::Result;
use crate::record::{Table, VolumeRecord};
use crate::request::{Filters, VolumeView};
use gantry_model::id::ContainerId;
use jiff::Timestamp;

/// A volume and its references, as input to garbage collection.
#[derive(Debug, Clone)]
pub struct VolumeGcInfo {
    /// Volume metadata.
    pub volume: VolumeView,
    /// IDs of the containers that reference the volume.
    pub containers: Vec<ContainerId>,
}

/// Summary of a volume's contents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contents {
    /// The volume is empty.
    Empty,
    /// The volume contains files that use this many bytes.
    Files(u64),
    /// The volume's data is stored outside the engine's data directory. Either the volume uses a plugin or
    /// mount options, or the volume's directory is a mount point or a symlink.
    Elsewhere,
}

impl VolumeView {
    /// Examines the volume's contents. Blocking.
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
    /// Returns all volumes with the containers that reference them.
    ///
    /// # Errors
    ///
    /// Currently never fails, since the volumes are listed without filters.
    pub fn gc_info(&self) -> Result<Vec<VolumeGcInfo>> {
        let mut users = self.users();
        let stock = |volume: VolumeView| {
            let containers = users.remove(&volume.name).into_iter().flatten().collect();
            VolumeGcInfo { volume, containers }
        };
        Ok(self.list(&Filters::new())?.into_iter().map(stock).collect())
    }

    /// Garbage-collects an anonymous volume if it has not been used since the snapshot `seen`. Returns
    /// whether it was removed.
    ///
    /// # Errors
    ///
    /// Fails if the volume's data or record cannot be deleted.
    pub async fn collect(&self, seen: &VolumeView, contents: Contents) -> Result<bool> {
        let _alone = self.inner.locks.acquire(&seen.name).await;
        // Check references first, because a container records its release time before dropping its reference.
        let is_used = self.inner.users.lock().contains_key(&seen.name);
        let is_same = |now: &VolumeRecord| (now.created, now.released) == (seen.created, seen.released);
        let Some(record) = self.known(&seen.name).filter(|now| now.anonymous && !is_used && is_same(now))
        else {
            return Ok(false);
        };
        let view = seen.clone();
        if blocking("inspecting a volume", move || Ok(view.contents())).await? != contents {
            return Ok(false);
        }
        self.drop_unused(record).await.map(|()| true)
    }

    /// When a container is being removed, records the time at which the container released its anonymous
    /// volumes. Volumes that have an owner are skipped. No other operation can remove the volumes during this
    /// call, because the container still references them.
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

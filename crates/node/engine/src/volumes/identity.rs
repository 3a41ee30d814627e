//! IDs of local volumes. The cluster uses these IDs to distinguish volumes that have the same name.
//!
//! Each ID is stored in `<data>/volumes/<name>/id`, next to the volume's data. If the volume's directory is
//! lost, copied or restored, the same therefore happens to the ID.

use super::{Volumes, btrfs, local};
use crate::context::{blocking, random_id};
use crate::error::{Result, io};
use crate::record::{Table, VolumeRecord};
use gantry_model::task_volume::{
    Inventory, LocalVolume, VolumeSizes, inventory_key, is_node_bound, reserved_bytes,
};
use std::collections::{BTreeMap, HashSet};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

pub(super) const ID_FILE: &str = "id";
/// ID length in hex digits.
const ID_LEN: usize = 16;

pub(super) fn is_bound(record: &VolumeRecord) -> bool {
    is_node_bound(&record.driver, &record.options, &record.labels)
}

/// Reads the ID of the volume whose data directory is `data`.
fn read_id(data: &Path) -> Option<String> {
    let id = std::fs::read_to_string(data.with_file_name(ID_FILE)).ok()?;
    Some(id.trim().to_owned()).filter(|id| id.len() == ID_LEN && data.is_dir())
}

fn write_id(data: &Path) -> Result<String> {
    let (path, mut id) = (data.with_file_name(ID_FILE), random_id()?);
    id.truncate(ID_LEN);
    // A partial write fails the length check and is redone later.
    let mut file = std::fs::File::create(&path).map_err(io("create", &path))?;
    file.write_all(id.as_bytes()).and_then(|()| file.sync_all()).map_err(io("write", &path))?;
    data.ancestors().skip(1).take(2).try_for_each(local::sync_dir)?;
    Ok(id)
}

impl Volumes {
    /// Returns a volume's ID, or `None` if it has none or its directory is missing.
    pub async fn id(&self, name: &str) -> Option<String> {
        let data = self.known(name).filter(is_bound).map(|_| self.path(name))?;
        blocking("reading a volume ID", move || Ok(read_id(&data))).await.ok()?
    }

    /// Assigns an ID to a node-bound volume that does not have one yet.
    ///
    /// # Errors
    ///
    /// Fails if the ID or the volume record cannot be written.
    pub async fn ensure_id(&self, name: &str) -> Result<()> {
        let _alone = self.inner.locks.acquire(name).await;
        let Some(record) = self.known(name).filter(is_bound) else { return Ok(()) };
        if record.owner.is_some() || record.released.is_some() {
            // A service now mounts this anonymous volume by name, so it must appear in the inventory.
            let record = VolumeRecord { owner: None, released: None, ..record };
            self.inner.context.records.put(Table::Volumes, name, &record).await?;
            self.know(record);
        }
        let data = self.path(name);
        blocking("writing a volume ID", move || read_id(&data).map_or_else(|| write_id(&data), Ok).map(drop))
            .await
    }

    /// Returns the disk space that each volume reserves.
    pub async fn reserved_sizes(&self) -> VolumeSizes {
        let sized =
            |it: &VolumeRecord| Some((it.name.clone(), reserved_bytes(&it.driver, &it.options, &it.labels)?));
        let all: BTreeMap<String, i64> = self.inner.known.lock().values().filter_map(sized).collect();
        if all.is_empty() {
            return VolumeSizes::new();
        }
        let (this, mut images) = (self.clone(), HashSet::new());
        // A clone's image is a hard link to that of its origin, and grows with it.
        let measure = move |(name, bytes): (String, i64)| {
            let image = std::fs::metadata(btrfs::Image(&this.dir(&name)).file());
            let own =
                |it: std::fs::Metadata| if images.insert(it.ino()) { it.len().cast_signed() } else { 0 };
            (inventory_key(&name), image.map_or(bytes, own))
        };
        let measured = blocking("measuring volumes", move || Ok(all.into_iter().map(measure).collect()));
        measured.await.unwrap_or_default()
    }

    /// Returns the state of each named volume on this node. If a volume's directory is missing, the volume is
    /// omitted.
    pub async fn inventory(&self) -> Inventory {
        let is_named = |record: &&VolumeRecord| record.owner.is_none() && record.released.is_none();
        let named: Vec<(String, bool)> = {
            let known = self.inner.known.lock();
            known.values().filter(is_named).map(|record| (record.name.clone(), is_bound(record))).collect()
        };
        if named.is_empty() {
            return Inventory::new();
        }
        let this = self.clone();
        let describe = move |(name, is_bound): (String, bool)| {
            let data = is_bound.then(|| this.path(&name));
            let found = match data.as_deref().map(|data| (data, read_id(data))) {
                None => LocalVolume::Portable,
                Some((_, Some(id))) => LocalVolume::Data(id),
                Some((data, None)) if std::fs::read_dir(data).ok()?.next().is_none() => LocalVolume::Empty,
                Some(_) => LocalVolume::Data(String::new()),
            };
            Some((inventory_key(&name), found))
        };
        let listed =
            blocking("listing volumes", move || Ok(named.into_iter().filter_map(describe).collect()));
        listed.await.unwrap_or_default()
    }
}

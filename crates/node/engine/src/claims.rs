//! Tracks claims. A claim lists the node-wide resources, such as devices, that one running container holds.
//! The engine writes the claim to the run directory before starting the container, so the claim survives an
//! engine restart.

use crate::error::{Result, io};
use gantry_model::id::ContainerId;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const FILE: &str = "claim.json";

/// A snapshot of a device definition, taken when the device was assigned to a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Device {
    /// Fully qualified CDI name.
    pub name: String,
    /// Host paths of the device's own nodes.
    pub nodes: BTreeSet<String>,
}

impl Device {
    /// Returns whether two devices are identical or one device contains the other. Sharing a single device
    /// node is not enough to overlap, because distinct devices can share a device node. For example, all AMD
    /// GPUs use /dev/kfd.
    pub fn overlaps(&self, other: &Device) -> bool {
        let includes = |whole: &Device, part: &Device| {
            let is_all = whole.name.strip_suffix("=all").is_some_and(|kind| part.kind() == kind);
            is_all || (!part.nodes.is_empty() && part.nodes.is_subset(&whole.nodes))
        };
        self.name == other.name || includes(self, other) || includes(other, self)
    }

    /// Returns the `vendor.com/class` part of the name.
    pub fn kind(&self) -> &str {
        self.name.split('=').next().unwrap_or_default()
    }
}

/// The node-wide resources that a container holds from start to exit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Claim {
    /// Name of the container when it started.
    pub holder: String,
    /// Devices that other containers may also use.
    pub shared: Vec<Device>,
    /// Devices reserved for exclusive use.
    pub reserved: Vec<Device>,
    /// Host UID of the container's root user, if IDs are remapped.
    pub root: Option<u32>,
}

/// The claims of all running containers, by container ID.
#[derive(Debug, Default)]
pub(crate) struct Claims(Mutex<BTreeMap<ContainerId, Claim>>);

impl Claims {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<ContainerId, Claim>> {
        self.0.lock()
    }

    /// Updates a container's claim and saves it in the run directory `dir`. `decide` receives the claim to
    /// update and the claims of all other containers, which cannot change during the call.
    pub fn add<T>(
        &self,
        (id, name): (&ContainerId, &str),
        dir: &Path,
        decide: impl FnOnce(&mut Claim, &[&Claim]) -> Result<T>,
    ) -> Result<T> {
        let mut all = self.lock();
        let mut own = Claim { holder: name.to_owned(), ..all.get(id).cloned().unwrap_or_default() };
        let others: Vec<&Claim> =
            all.iter().filter(|(other, _)| *other != id).map(|(_, claim)| claim).collect();
        let decided = decide(&mut own, &others)?;
        let path = dir.join(FILE);
        let text = serde_json::to_vec(&own).map_err(std::io::Error::from);
        text.and_then(|text| std::fs::write(&path, text)).map_err(io("write", &path))?;
        all.insert(id.clone(), own);
        Ok(decided)
    }

    /// Restores a container's claim after an engine restart. A truncated claim file is ignored. The file is
    /// written before the container starts, so a truncated file means that the container's process never
    /// started.
    pub fn resume(&self, id: &ContainerId, dir: &Path) {
        let claim = std::fs::read(dir.join(FILE)).ok().and_then(|text| serde_json::from_slice(&text).ok());
        self.lock().extend(claim.map(|claim| (id.clone(), claim)));
    }

    /// Releases a container's claim.
    pub fn release(&self, id: &ContainerId) {
        self.lock().remove(id);
    }

    /// Returns the host UID of the container's root user, if IDs are remapped.
    pub fn root_of(&self, id: &ContainerId) -> Option<u32> {
        self.lock().get(id)?.root
    }

    /// Returns a snapshot of all claims.
    pub fn all(&self) -> Vec<Claim> {
        self.lock().values().cloned().collect()
    }
}

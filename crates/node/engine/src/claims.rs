//! Claims: what running containers have of the things that a node has only once, such as devices. A claim is written into the
//! run's folder before the process exists, so a later engine finds it.

use crate::error::{Result, io};
use gantry_model::id::ContainerId;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const FILE: &str = "claim.json";

/// A device as it was described when a container got it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Device {
    /// Its whole name.
    pub name: String,
    /// Its own nodes on the host.
    pub nodes: BTreeSet<String>,
}

impl Device {
    /// Whether one is the other, or a part of it. One common node is not enough: all GPUs of AMD have /dev/kfd.
    pub fn overlaps(&self, other: &Device) -> bool {
        let includes = |whole: &Device, part: &Device| {
            let is_all = whole.name.strip_suffix("=all").is_some_and(|kind| part.kind() == kind);
            is_all || (!part.nodes.is_empty() && part.nodes.is_subset(&whole.nodes))
        };
        self.name == other.name || includes(self, other) || includes(other, self)
    }

    /// `vendor.com/class`.
    pub fn kind(&self) -> &str {
        self.name.split('=').next().unwrap_or_default()
    }
}

/// What one run has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Claim {
    /// The container's name at its start.
    pub holder: String,
    /// Devices that others may have, too.
    pub shared: Vec<Device>,
    /// Devices that nobody else may have.
    pub reserved: Vec<Device>,
    /// What its root is on the host, if its ids are shifted.
    pub root: Option<u32>,
}

/// The claims of all runs, by container id.
#[derive(Debug, Default)]
pub(crate) struct Claims(Mutex<BTreeMap<ContainerId, Claim>>);

impl Claims {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<ContainerId, Claim>> {
        self.0.lock()
    }

    /// Adds to the claim of a run whose folder is `dir`. `decide` also gets those of the others, which stay as they are
    /// meanwhile.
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

    /// Takes up the claim that an earlier engine has written. Half a file belongs to a start that got no process.
    pub fn resume(&self, id: &ContainerId, dir: &Path) {
        let claim = std::fs::read(dir.join(FILE)).ok().and_then(|text| serde_json::from_slice(&text).ok());
        self.lock().extend(claim.map(|claim| (id.clone(), claim)));
    }

    /// Ends the claim of a run.
    pub fn release(&self, id: &ContainerId) {
        self.lock().remove(id);
    }

    /// What the root of a run is on the host, if its ids are shifted.
    pub fn root_of(&self, id: &ContainerId) -> Option<u32> {
        self.lock().get(id)?.root
    }

    /// All claims.
    pub fn all(&self) -> Vec<Claim> {
        self.lock().values().cloned().collect()
    }
}

//! Container Device Interface (CDI) support, versions 0.3 to 1.1
//! (<https://github.com/cncf-tags/container-device-interface>).
//!
//! The host administrator manages the spec files. They are reread on every use because vendor services
//! regenerate them when devices are added or removed.

mod edits;
#[cfg(test)]
mod tests;
pub(crate) mod watch;

use crate::claims::{self, Claim};
use crate::error::{Conflict, Error, Result, parameter};
use crate::view::DeviceView;
use edits::Edits;
use gantry_model::container::DeviceRequest;
use gantry_runtime::oci;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// A CDI spec file. As in the reference library, an unknown key invalidates the file, because ignoring the
/// key could leave a device partly configured.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct File {
    #[serde(default, rename = "cdiVersion")]
    _version: IgnoredAny,
    #[serde(default, rename = "annotations")]
    _annotations: IgnoredAny,
    /// Device kind in the form `vendor.com/class`.
    kind: String,
    #[serde(default)]
    devices: Vec<Device>,
    /// Edits applied to every container that uses a device from this file.
    #[serde(default)]
    container_edits: Edits,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Device {
    #[serde(default, rename = "annotations")]
    _annotations: IgnoredAny,
    name: String,
    #[serde(default)]
    container_edits: Edits,
}

/// Location of a device definition.
struct DeviceEntry {
    file: Rc<File>,
    index: usize,
    /// Index of the spec directory. Later directories take precedence.
    dir: usize,
    /// Whether another file in the same directory defines the same device.
    is_double: bool,
}

impl DeviceEntry {
    fn edits(&self) -> &Edits {
        &self.file.devices[self.index].container_edits
    }

    fn device(&self, name: &str) -> claims::Device {
        claims::Device { name: name.to_owned(), nodes: self.edits().nodes() }
    }
}

/// All devices defined in CDI spec files.
pub(crate) struct Devices {
    entries: BTreeMap<String, DeviceEntry>,
    /// One error message per unusable spec file.
    faults: Vec<String>,
}

impl Devices {
    /// Reads the spec files in `dirs`, skipping directories that do not exist.
    pub fn read(dirs: &[PathBuf]) -> Self {
        let mut devices = Self { entries: BTreeMap::new(), faults: Vec::new() };
        for (number, dir) in dirs.iter().enumerate() {
            for path in files_in(dir) {
                match read(&path) {
                    Ok(file) => devices.add(file, number),
                    Err(reason) => devices.faults.push(format!("{}: {reason}", path.display())),
                }
            }
        }
        devices
    }

    fn add(&mut self, file: File, dir: usize) {
        let file = Rc::new(file);
        for (index, device) in file.devices.iter().enumerate() {
            let name = format!("{}={}", file.kind, device.name);
            let is_double = self.entries.get(&name).is_some_and(|other| other.dir == dir);
            self.entries.insert(name, DeviceEntry { file: Rc::clone(&file), index, dir, is_double });
        }
    }

    /// Returns the defined devices sorted by name, omitting those with conflicting definitions.
    fn described(&self) -> impl Iterator<Item = (claims::Device, &DeviceEntry)> {
        let single = self.entries.iter().filter(|(_, place)| !place.is_double);
        single.map(|(name, place)| (place.device(name), place))
    }

    /// Returns the devices whose device nodes exist on the host.
    fn present(&self) -> impl Iterator<Item = claims::Device> {
        self.described().filter(|(_, place)| place.edits().missing().is_none()).map(|(device, _)| device)
    }

    /// Returns the sorted, fully qualified names of the devices present on the host.
    pub fn names(&self) -> Vec<String> {
        self.present().map(|device| device.name).collect()
    }

    /// Returns error messages for the problems in the CDI spec files. There is one message for each unusable
    /// file, and one message for each device that is defined twice in the same directory.
    pub fn faults(&self) -> impl Iterator<Item = String> {
        let double = self.entries.iter().filter(|(_, place)| place.is_double);
        self.faults.iter().cloned().chain(
            double.map(|(name, _)| format!("device {name} is defined twice in the same CDI spec directory")),
        )
    }

    /// Lists each physical device once, with all of its CDI names and whether it is available.
    pub fn views(&self, claims: &[Claim]) -> Vec<DeviceView> {
        let mut all: Vec<(claims::Device, DeviceView)> = Vec::new();
        for (device, place) in self.described().filter(|(device, _)| !device.name.ends_with("=all")) {
            if let Some((_, view)) = all.iter_mut().find(|(other, _)| other.overlaps(&device)) {
                view.names.push(device.name);
                // Indexes shift when a device is removed, so prefer the serial number, which is the longer
                // name.
                view.names.sort_by_key(|name| std::cmp::Reverse(name.len()));
                continue;
            }
            let is_shared = claims.iter().flat_map(|claim| &claim.shared).any(|used| used.overlaps(&device));
            let is_free = !is_shared && place.edits().missing().is_none();
            let view = DeviceView { names: vec![device.name.clone()], is_free };
            all.push((device, view));
        }
        all.into_iter().map(|(_, view)| view).collect()
    }

    /// Adds the named devices to an OCI spec.
    pub fn give(&self, names: &[String], spec: &mut oci::Spec) -> Result<()> {
        let mut done: Vec<*const File> = Vec::new();
        for name in names {
            let Some(place) = self.entries.get(name) else { continue };
            let edit = |edits: &Edits, spec: &mut oci::Spec| {
                edits
                    .apply(spec)
                    .map_err(|reason| parameter(format!("failed to add device {name}: {reason}")))
            };
            if !done.contains(&Rc::as_ptr(&place.file)) {
                done.push(Rc::as_ptr(&place.file));
                edit(&place.file.container_edits, spec)?;
            }
            edit(place.edits(), spec)?;
        }
        Ok(())
    }

    /// Selects devices that satisfy `requests`, excluding those reserved by other containers.
    pub fn choose(&self, requests: &[DeviceRequest], others: &[&Claim]) -> Result<Vec<claims::Device>> {
        let reserved =
            || others.iter().flat_map(|claim| claim.reserved.iter().map(move |held| (claim, held)));
        let there: Vec<claims::Device> =
            self.present().filter(|device| !reserved().any(|(_, held)| held.overlaps(device))).collect();
        let names: Vec<String> = there.iter().map(|device| device.name.clone()).collect();
        let mut chosen: Vec<claims::Device> = Vec::new();
        for request in requests {
            let found = request.choose(&names).map_err(|reason| {
                // Report a conflict only if the request could be satisfied without the reservations.
                if request.choose(&self.names()).is_err() {
                    let described: Vec<String> = self.described().map(|(device, _)| device.name).collect();
                    let is_gone = request.choose(&described).is_ok();
                    let reason =
                        if is_gone { "a requested device is missing".to_owned() } else { reason.to_string() };
                    return self.unresolved_error(&reason);
                }
                let held =
                    reserved().map(|(claim, held)| (claim.holder.clone(), held.name.clone())).collect();
                Conflict::DevicesReserved { held }.into()
            })?;
            for device in found.iter().filter_map(|name| there.iter().find(|device| device.name == *name)) {
                chosen.extend((!chosen.contains(device)).then(|| device.clone()));
            }
        }
        Ok(chosen)
    }

    /// Resolves `names` for exclusive use. Fails if another container uses one of the devices.
    pub fn reserve(&self, names: &[String], others: &[&Claim]) -> Result<Vec<claims::Device>> {
        let requests: Vec<DeviceRequest> = names.iter().map(|name| DeviceRequest::named(name)).collect();
        let devices = self.choose(&requests, others)?;
        for device in &devices {
            if let Some(other) = others.iter().find(|other| other.shared.iter().any(|d| d.overlaps(device))) {
                let (device, holder) = (device.name.clone(), other.holder.clone());
                return Err(Conflict::DeviceInUse { device, holder }.into());
            }
        }
        Ok(devices)
    }

    /// Builds the error for a device request that cannot be satisfied. Appends likely causes to `reason`:
    /// missing device nodes, invalid spec files and conflicting definitions.
    fn unresolved_error(&self, reason: &str) -> Error {
        let gone = self.described().filter_map(|(device, place)| {
            Some(format!(
                "CDI device {} is defined, but its device node {} does not exist",
                device.name,
                place.edits().missing()?
            ))
        });
        let causes: String = gone.chain(self.faults()).map(|cause| format!("; {cause}")).collect();
        parameter(format!("{reason}{causes}"))
    }
}

/// Returns the sorted paths of the spec files in `dir`.
fn files_in(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let describes = |path: &PathBuf| path.extension().is_some_and(|end| end == "json" || end == "yaml");
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(describes).collect();
    files.sort();
    files
}

/// An error from reading a CDI spec file.
#[derive(Debug, thiserror::Error)]
enum FileError {
    #[error(transparent)]
    Read(std::io::Error),
    /// The file could not be parsed. Only the first line of the parser's message is displayed, since the rest
    /// is a source snippet.
    #[error("{}", .0.to_string().lines().next().unwrap_or_default())]
    Syntax(Box<serde_saphyr::Error>),
    #[error("invalid kind {0:?}: expected vendor.com/class")]
    Kind(String),
}

/// Parses a spec file. The YAML parser also handles JSON.
fn read(path: &Path) -> std::result::Result<File, FileError> {
    let text = std::fs::read_to_string(path).map_err(FileError::Read)?;
    let file: File = serde_saphyr::from_str(&text).map_err(|error| FileError::Syntax(Box::new(error)))?;
    match file.kind.split_once('/') {
        Some((vendor, class)) if !vendor.is_empty() && !class.is_empty() => Ok(file),
        _ => Err(FileError::Kind(file.kind)),
    }
}

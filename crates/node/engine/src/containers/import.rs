//! Imports a container from another engine, preserving its ID, state, files and log.

mod layer;

use super::create::check;
use super::endpoints::{self, memberships, place_links};
use super::{Containers, mounts};
use crate::config::EngineConfig;
use crate::error::{Conflict, Error, Result, io};
use crate::log_driver;
use crate::record::Record;
use crate::request::{CreateResult, ImportRequest};
use gantry_model::container::{ContainerMount, ContainerStatus, MountSource};
use std::collections::BTreeMap;
use std::io::{BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Callback that writes a container's existing log in Docker's `json-file` format. May block.
pub type Log = Box<dyn FnOnce(&mut dyn Write) -> std::io::Result<()> + Send>;

impl Containers {
    /// Returns whether `name` is a built-in log driver.
    pub fn has_log_driver(name: &str) -> bool {
        log_driver::log_drivers().contains(&name)
    }

    /// Runs the checks of [`Containers::import`] that do not depend on other objects.
    ///
    /// # Errors
    ///
    /// Fails if the spec, runtime, log configuration or network settings are invalid.
    pub fn check_import(request: &ImportRequest, config: &EngineConfig) -> Result<()> {
        let spec = &request.spec;
        endpoints::check_shared(spec)?;
        check(spec)?;
        if !spec.runtime.is_empty() {
            super::create::check_runtime(&spec.runtime, config)?;
        }
        if !spec.log.driver.is_empty() {
            log_driver::choose(&spec.log, config)?;
        }
        memberships(&spec.network, &request.networks, &spec.mac_address, |_| None).map(drop)
    }

    /// Imports a stopped container and persists it before returning. Its image, volumes, networks and
    /// referenced containers must already exist.
    ///
    /// # Errors
    ///
    /// Fails if the request is invalid, the ID or name is in use, a dependency is missing, or the writable
    /// layer, log or record cannot be written.
    pub async fn import(&self, request: ImportRequest, log: Log) -> Result<CreateResult> {
        let this = self.clone();
        let whole = gantry_task::spawn(async move { this.import_whole(request, log).await });
        whole.await.map_err(|_| Error::Cancelled("importing a container"))?
    }

    async fn import_whole(&self, mut request: ImportRequest, log: Log) -> Result<CreateResult> {
        Self::check_import(&request, &self.context.config)?;
        if self.index.find(request.id.as_str()).is_ok() {
            return Err(Conflict::ContainerExists(request.id).into());
        }
        let (upper, mut warnings) = (request.upper.take(), Vec::new());
        let record = self.imported(request, &mut warnings)?;
        let (this, id) = (self.clone(), record.id.clone());
        self.index.take_name(&record.name, &id)?;
        let fill = move |record: &mut Record| {
            if let Some(upper) = upper {
                layer::copy(&upper, &record.rootfs.upper)?;
            }
            write_log(&this.context.log_path(&record.id), log)
        };
        self.make_or_roll_back(record, Vec::new(), fill).await?;
        Ok(CreateResult { id, warnings })
    }

    /// Builds the record of an imported container. The source engine already merged the image configuration
    /// into the spec.
    fn imported(&self, request: ImportRequest, warnings: &mut Vec<String>) -> Result<Record> {
        let mut spec = request.spec;
        self.complete(&mut spec, warnings)?;
        let (log, _told_at_its_creation) = log_driver::choose(&spec.log, &self.context.config)?;
        let find = |reference: &str| self.sandboxes.network(reference);
        let mut networks = memberships(&spec.network, &request.networks, &spec.mac_address, find)?;
        place_links(&spec, &mut networks)?;
        self.resolve_links(&mut spec, warnings)?;
        let mut mounts = mounts::plan(&spec, self.inherited_mounts(&spec)?)?;
        mounts::let_go_of(&mut mounts, &self.context.config.data_dir)?;
        name_volumes(&mut mounts, &request.volumes);
        let addresses = request.addresses.into_iter().filter_map(|(name, had)| Some((find(&name)?.1, had)));
        Ok(Record {
            created: request.created,
            image_id: Some(request.image_id),
            networks,
            addresses: addresses.collect(),
            mounts,
            log,
            has_run: request.state.status != ContainerStatus::Created,
            stopped_by_user: true,
            state: request.state,
            ..Record::new(request.id, request.name, spec)
        })
    }
}

/// Makes an imported container's mounts use the volumes that the container had in the source engine. Those
/// volumes already exist and contain data.
fn name_volumes(mounts: &mut [ContainerMount], had: &BTreeMap<String, String>) {
    for mount in mounts {
        let known = had
            .iter()
            .find(|(place, _)| gantry_model::container::clean_path(place) == Path::new(&mount.destination));
        if let (MountSource::Volume { name, options, no_copy, .. }, Some((_, known))) =
            (&mut mount.source, known)
        {
            name.clone_from(known);
            options.clear();
            *no_copy = true;
        }
    }
}

/// Writes the imported log to `path`. Blocking.
fn write_log(path: &Path, log: Log) -> Result<()> {
    let write = || {
        let file = std::fs::File::options().write(true).create_new(true).mode(0o640).open(path)?;
        let mut to = BufWriter::with_capacity(128 << 10, file);
        log(&mut to)?;
        to.flush()
    };
    write().map_err(io("write", path))
}

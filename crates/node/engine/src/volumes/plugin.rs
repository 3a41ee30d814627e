//! Volume plugin support. Unlike built-in drivers, a plugin can gain or lose volumes without the engine's
//! knowledge.

use super::Volumes;
use super::driver::{Options, VolumeDriver};
use crate::context::{Context, random_id};
use crate::error::{Error, Result};
use crate::filter;
use crate::record::VolumeRecord;
use crate::request::{Filters, VolumeView};
use gantry_linux::root::{Links, Root, RootError};
use gantry_model::digest::Digest;
use gantry_model::error::chain;
use gantry_plugin::{EmptyResponse, HostPath, Kind, Plugin, wait};
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Prefix of the key `volume CONTAINER_ID`. The record under that key lists the container's volume mounts
/// that still need cleanup.
pub(super) const HOLDER_PREFIX: &str = "volume ";

/// Timeout for optional plugin queries.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// A volume as reported by its plugin.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct PluginVolume {
    name: String,
    mountpoint: String,
    created_at: String,
    status: BTreeMap<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct VolumeResponse {
    mountpoint: String,
    volume: Option<PluginVolume>,
    volumes: Vec<PluginVolume>,
    capabilities: Capabilities,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Capabilities {
    scope: String,
}

/// A driver backed by a plugin. The plugin is looked up on every call because it may have restarted.
pub(super) struct PluginDriver {
    context: Arc<Context>,
    name: String,
}

impl PluginDriver {
    async fn plugin(&self) -> gantry_plugin::Result<Plugin> {
        self.context.config.plugins.find(Kind::Volume, &self.name).await
    }

    fn send(&self, method: &str, request: Value) -> Result<()> {
        wait(async { self.plugin().await?.call::<EmptyResponse>(method, &request).await })?;
        Ok(())
    }

    /// Queries a volume. Returns `None` on any error response, since the protocol has no distinct "not
    /// found".
    pub async fn get(&self, name: &str) -> Result<Option<PluginVolume>> {
        match self.plugin().await?.call::<VolumeResponse>("VolumeDriver.Get", &json!({ "Name": name })).await
        {
            Err(error) if error.is_refusal() => Ok(None),
            answer => Ok(answer?.volume),
        }
    }

    /// Returns `true` if the volume is absent from the plugin's volume list, and `false` if it is present or
    /// listing fails.
    pub async fn lacks(&self, name: &str) -> bool {
        let answer =
            async { self.plugin().await?.call::<VolumeResponse>("VolumeDriver.List", &json!({})).await };
        answer.await.is_ok_and(|answer| answer.volumes.iter().all(|volume| volume.name != name))
    }

    /// Returns whether the plugin reports global scope. Reporting a scope is optional.
    pub async fn is_global(&self) -> bool {
        let answer = async {
            self.plugin()
                .await?
                .within(PROBE_TIMEOUT)
                .call::<VolumeResponse>("VolumeDriver.Capabilities", &json!({}))
                .await
        };
        answer.await.is_ok_and(|answer| answer.capabilities.scope.eq_ignore_ascii_case("global"))
    }
}

/// The reason that a plugin's mount point is unusable.
#[derive(Debug, thiserror::Error)]
enum MountPointError {
    #[error("it is relative")]
    Relative,
    #[error("it is the host's root directory")]
    HostRoot,
    #[error("its file system is not responding")]
    Timeout,
    #[error(transparent)]
    Open(RootError),
    #[error(transparent)]
    Thread(std::io::Error),
}

/// Validates a mount point on a separate thread, because a network file system may hang indefinitely.
fn probe(place: &HostPath, timeout: Duration) -> std::result::Result<(), MountPointError> {
    let identity = |root: &Root| root.stat("", Links::Follow).ok().map(|stat| (stat.st_dev, stat.st_ino));
    let (place, (tell, told)) = (place.clone(), std::sync::mpsc::channel());
    let look = move || match identity(&place.open().map_err(MountPointError::Open)?) {
        Some(found) if Root::open("/").ok().as_ref().and_then(identity) == Some(found) => {
            Err(MountPointError::HostRoot)
        }
        _ => Ok(()),
    };
    std::thread::Builder::new().spawn(move || tell.send(look())).map_err(MountPointError::Thread)?;
    told.recv_timeout(timeout).unwrap_or(Err(MountPointError::Timeout))
}

fn holder(name: &str, user: &str) -> String {
    format!("{HOLDER_PREFIX}{user} {name}")
}

impl VolumeDriver for PluginDriver {
    fn check(&self, _options: &Options) -> Result<()> {
        Ok(())
    }

    fn create(&self, name: &str, options: &Options) -> Result<()> {
        self.send("VolumeDriver.Create", json!({ "Name": name, "Opts": options }))
    }

    fn path(&self, _name: &str) -> PathBuf {
        PathBuf::new()
    }

    fn mount(&self, name: &str, _options: &Options, user: &str) -> Result<HostPath> {
        const MOUNT: &str = "VolumeDriver.Mount";
        let (cleanups, holder) = (self.context.config.plugins.pending_cleanups(), holder(name, user));
        if let Some(place) = cleanups.recall(&holder) {
            return Ok(place);
        }
        // Use a unique ID per mount so that a delayed Unmount cannot undo a later Mount.
        let request = json!({ "Name": name, "ID": random_id()? });
        let place = wait(async {
            let plugin = self.plugin().await?;
            let undo = ("VolumeDriver.Unmount", request.clone());
            let answer: VolumeResponse =
                cleanups.call_with_cleanup(&holder, (&plugin, Kind::Volume), (MOUNT, request), undo).await?;
            let place = plugin.host_path(Path::new(&answer.mountpoint));
            let checked = if answer.mountpoint.starts_with('/') {
                probe(&place, plugin.timeout())
            } else {
                Err(MountPointError::Relative)
            };
            checked.map_err(|error| {
                let reason = chain(&error);
                plugin.invalid(MOUNT, format!("{:?} is not a valid mount point: {reason}", answer.mountpoint))
            })?;
            cleanups.remember(&holder, &place).map(|()| place)
        })?;
        Ok(place)
    }

    fn unmount(&self, name: &str, _options: &Options, user: &str) -> Result<()> {
        self.context.config.plugins.pending_cleanups().release(&holder(name, user));
        Ok(())
    }

    fn set_aside(&self, name: &str) -> Result<()> {
        self.send("VolumeDriver.Remove", json!({ "Name": name }))
    }

    fn put_back(&self, _name: &str) -> Result<()> {
        Ok(())
    }

    fn discard(&self, _name: &str) -> Result<()> {
        Ok(())
    }

    fn filling_mark(&self, name: &str, _options: &Options) -> Option<PathBuf> {
        Some(
            self.context
                .config
                .data_dir
                .join(format!("filling-{}", Digest::from_content(name.as_bytes()).hex())),
        )
    }
}

impl Volumes {
    /// Returns the plugin driver for a name, or `None` if the driver is built in.
    pub(super) fn external(&self, driver: &str) -> Option<PluginDriver> {
        self.built_in(driver).is_none().then(|| self.plugin(driver))
    }

    pub(super) fn plugin(&self, name: &str) -> PluginDriver {
        PluginDriver { context: Arc::clone(&self.inner.context), name: name.to_owned() }
    }

    /// Searches all plugins for a volume that the engine has no record of.
    ///
    /// If a plugin fails and has previously listed a volume with this name, returns the plugin's error. The
    /// error prevents a new volume from shadowing the plugin's volume. All other failing plugins are skipped.
    pub(super) async fn locate(&self, name: &str) -> Result<Option<VolumeRecord>> {
        let (plugins, request) = (&self.inner.context.config.plugins, json!({ "Name": name }));
        let listed_by =
            self.inner.listed.lock().iter().find(|(_, names)| names.contains(name)).map(|(it, _)| it.clone());
        let found = match listed_by.filter(|driver| plugins.known_as(driver).is_some()) {
            Some(driver) => self.plugin(&driver).get(name).await?.map(|described| (driver, described)),
            None => {
                let answers =
                    plugins.broadcast::<VolumeResponse>(Kind::Volume, "VolumeDriver.Get", &request).await;
                let mut found =
                    answers.into_iter().filter_map(|(driver, it)| Some((driver, it.ok()?.volume?)));
                // Some plugins return an empty volume object for any name.
                found.find(|(_, described)| described.name == name)
            }
        };
        let Some((driver, described)) = found else { return Ok(None) };
        let is_global = self.plugin(&driver).is_global().await;
        Ok(Some(VolumeRecord { name: name.to_owned(), ..described.record(driver, is_global) }))
    }

    /// Looks up a volume by name, including the current status from its plugin.
    ///
    /// # Errors
    ///
    /// Fails if the volume does not exist or its plugin is unreachable.
    pub async fn inspect(&self, name: &str) -> Result<VolumeView> {
        let missing = || Error::NoSuchVolume(name.to_owned());
        let record = match self.known(name) {
            Some(record) => record,
            None => self.locate(name).await?.ok_or_else(missing)?,
        };
        if record.is_btrfs() {
            return Ok(VolumeView { status: self.btrfs_status(name), ..self.view(record) });
        }
        let Some(external) = self.external(&record.driver) else { return Ok(self.view(record)) };
        let described = external.get(name).await?.ok_or_else(missing)?;
        Ok(described.complete(self.view(record)))
    }

    /// Lists volumes like [`Volumes::list`], but also queries all plugins. Returns a warning for each plugin
    /// that fails.
    ///
    /// # Errors
    ///
    /// Fails if a filter is unknown or a name pattern is too large.
    pub async fn list_all(&self, filters: &Filters) -> Result<(Vec<VolumeView>, Vec<String>)> {
        let mut all: BTreeMap<String, VolumeView> =
            self.list(filters)?.into_iter().map(|view| (view.name.clone(), view)).collect();
        let plugins = &self.inner.context.config.plugins;
        let names = filter::NameFilter::from_filters(filters)?;
        let mut warnings = Vec::new();
        for (driver, answer) in
            plugins.broadcast::<VolumeResponse>(Kind::Volume, "VolumeDriver.List", &json!({})).await
        {
            let Ok(answer) = answer.inspect_err(|error| warnings.push(chain(error))) else { continue };
            let mut listed: BTreeMap<String, PluginVolume> =
                answer.volumes.into_iter().map(|described| (described.name.clone(), described)).collect();
            self.inner.listed.lock().insert(driver.clone(), listed.keys().cloned().collect());
            let users = self.users();
            all.retain(|name, it| {
                it.driver != driver || listed.contains_key(name) || users.contains_key(name)
            });
            listed.retain(|name, _| !name.is_empty() && !self.inner.known.lock().contains_key(name));
            let Some(external) = self.external(&driver).filter(|_| !listed.is_empty()) else { continue };
            let is_global = external.is_global().await;
            for (name, described) in listed {
                let view = self.view(described.record(driver.clone(), is_global));
                if filter::volume(&view, filters, &names, false) {
                    all.entry(name).or_insert(described.complete(view));
                }
            }
        }
        Ok((all.into_values().collect(), warnings))
    }
}

impl PluginVolume {
    fn record(&self, driver: String, is_global: bool) -> VolumeRecord {
        let created = self.created_at.parse().unwrap_or_else(|_| Timestamp::now());
        VolumeRecord { is_global, ..VolumeRecord::bare(self.name.clone(), driver, created) }
    }

    fn complete(self, view: VolumeView) -> VolumeView {
        let created = self.created_at.parse().unwrap_or(view.created);
        VolumeView { mountpoint: self.mountpoint.into(), created, status: self.status, ..view }
    }
}

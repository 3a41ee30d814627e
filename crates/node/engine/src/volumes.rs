//! Volumes: named directories that outlive containers.
//!
//! Drivers store the data. This module handles the driver-independent parts: names, labels, records and
//! reference tracking. A container references its volumes from the start of its creation until its removal.

mod btrfs;
mod copy;
mod driver;
mod fill;
mod gc;
mod identity;
mod local;
mod moves;
mod plugin;
mod replace;
mod shared;
mod snapshots;
mod standby;
mod teams;
mod transfer;
mod uses;

pub use btrfs::Snapshot;
pub use driver::{DiscoveredVolume, VolumeDriver};
pub(crate) use gantry_model::task_volume::ANONYMOUS_LABEL;
pub use gc::{Contents, VolumeGcInfo};
pub use moves::{Export, Staging};
pub use replace::{BackupRoot, Replacement, VolumeCopy};
pub use shared::GatherOutcome;
pub use standby::StandbyTransfer;
pub use transfer::{TransferError, TransferProgress};

use crate::context::{Context, blocking, random_id};
use crate::dirs::tree_size;
use crate::error::{Conflict, Error, Result, rejected};
use crate::events::Event;
use crate::filter;
use crate::locks::Locks;
use crate::record::{Table, VolumeRecord};
use crate::request::{Filters, PruneResult, VolumeRequest, VolumeView};
use gantry_model::container::check_volume_name;
use gantry_model::id::ContainerId;
use gantry_model::task_volume::{
    FILESYSTEM_OPTION, SIZE_OPTION, has_own_storage, is_copy_name, is_set_aside,
};
use gantry_model::team::team_of;
use jiff::Timestamp;
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The default driver.
pub(crate) const LOCAL: &str = "local";

/// The containers that use each volume.
type Users = BTreeMap<String, BTreeSet<ContainerId>>;

/// Handle for managing an engine's volumes. Cheap to clone.
#[derive(Clone)]
pub struct Volumes {
    inner: Arc<Inner>,
}

struct Inner {
    context: Arc<Context>,
    drivers: RwLock<BTreeMap<String, Arc<dyn VolumeDriver>>>,
    known: Mutex<HashMap<String, VolumeRecord>>,
    /// Containers that reference each volume, including containers still being created.
    users: Mutex<Users>,
    /// The active volume mounts, as `(volume name, holder ID)` pairs. The holder is the container or
    /// operation that mounted the volume.
    mounted: Mutex<BTreeSet<(String, String)>>,
    /// Volume names from each plugin's most recent listing.
    listed: Mutex<BTreeMap<String, BTreeSet<String>>>,
    /// New data that waits for its volume's container to stop, by volume, with the ID of its restore.
    staged: Mutex<HashMap<String, (String, Replacement)>>,
    locks: Locks,
    /// Whether the engine has finished recovering its containers.
    is_open: AtomicBool,
}

impl std::fmt::Debug for Volumes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Volumes").finish_non_exhaustive()
    }
}

impl Volumes {
    pub(crate) fn new(context: Arc<Context>, known: HashMap<String, VolumeRecord>) -> Self {
        let local: Arc<dyn VolumeDriver> = Arc::new(local::Local::new(Arc::clone(&context)));
        let inner = Inner {
            context,
            drivers: RwLock::new(BTreeMap::from([(LOCAL.to_owned(), local)])),
            known: Mutex::new(known),
            staged: Mutex::default(),
            users: Mutex::default(),
            mounted: Mutex::default(),
            listed: Mutex::default(),
            locks: Locks::default(),
            is_open: AtomicBool::new(false),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Registers a driver under a name.
    pub fn add_driver(&self, name: &str, driver: Arc<dyn VolumeDriver>) {
        let mut drivers = self.inner.drivers.write();
        drivers.insert(name.to_owned(), driver);
    }

    fn built_in(&self, name: &str) -> Option<Arc<dyn VolumeDriver>> {
        let name = if name.is_empty() { LOCAL } else { name };
        self.inner.drivers.read().get(name).cloned()
    }

    /// Returns the volume driver called `name`. If no built-in driver has that name, the name is assumed to
    /// refer to a plugin. This function does not check that the plugin exists.
    fn driver(&self, name: &str) -> Arc<dyn VolumeDriver> {
        self.built_in(name).unwrap_or_else(|| Arc::new(self.plugin(name)))
    }

    fn known(&self, name: &str) -> Option<VolumeRecord> {
        self.inner.known.lock().get(name).cloned()
    }

    fn record(&self, name: &str) -> Result<VolumeRecord> {
        self.known(name).ok_or_else(|| Error::NoSuchVolume(name.to_owned()))
    }

    fn know(&self, record: VolumeRecord) {
        self.inner.known.lock().insert(record.name.clone(), record);
    }

    /// Returns the path of a volume's data, which is empty for plugin volumes.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        let driver = self.known(name).map_or_else(String::new, |record| record.driver);
        self.driver(&driver).path(name)
    }

    fn view(&self, record: VolumeRecord) -> VolumeView {
        VolumeView {
            mountpoint: self.driver(&record.driver).path(&record.name),
            is_global: record.is_global,
            status: BTreeMap::new(),
            name: record.name,
            driver: record.driver,
            created: record.created,
            labels: record.labels,
            options: record.options,
            anonymous: record.anonymous,
            released: record.released,
        }
    }

    /// Creates a volume, or returns the existing one with the same name.
    ///
    /// # Errors
    ///
    /// Fails if the name, driver or options are invalid, or the volume cannot be stored. Also fails if the
    /// name is reserved for a move between nodes, or belongs to a volume with a different driver, options or
    /// owner.
    pub async fn create(&self, mut request: VolumeRequest) -> Result<VolumeView> {
        self.check(&mut request)?;
        let (this, name) = (self.clone(), named(&request)?);
        let anonymous = request.name.as_deref().is_none_or(str::is_empty);
        run_to_completion("creating a volume", async move {
            let _alone = this.inner.locks.acquire(&name).await;
            Ok(this.view(this.ensure(name, request, anonymous, None).await?))
        })
        .await
    }

    /// Validates a request and expands its plugin name to the full form.
    fn check(&self, request: &mut VolumeRequest) -> Result<()> {
        let Some(driver) = self.built_in(&request.driver) else {
            let plugins = &self.inner.context.config.plugins;
            if plugins.is_csi_only(&request.driver) {
                return Err(rejected(format!(
                    "cannot create a local volume with {}: it is a CSI driver. Create a cluster volume with \
                     `volume create --type mount`, and mount it in a service with type=cluster",
                    request.driver
                )));
            }
            // Plugins validate names and options themselves.
            let known = plugins.known_as(&request.driver);
            request.driver = known.ok_or_else(|| Error::NoSuchVolumeDriver(request.driver.clone()))?;
            return Ok(());
        };
        if let Some(name) = request.name.as_deref().filter(|name| !name.is_empty()) {
            check_volume_name(name).map_err(rejected)?;
        }
        driver.check(&request.options)
    }

    /// Returns the named volume, creating it if necessary. The caller must hold the volume's lock.
    async fn ensure(
        &self,
        name: String,
        request: VolumeRequest,
        anonymous: bool,
        owner: Option<&ContainerId>,
    ) -> Result<VolumeRecord> {
        let check_owner = |other: &VolumeRecord| {
            self.inner.context.teams.check(&request.labels, "volume", &name, &other.labels)?;
            // No user can set these labels, so a volume without them is not the one that the daemon has made.
            match request.labels.keys().any(|key| crate::is_own_label(key) && !other.labels.contains_key(key))
            {
                true => Err(rejected(format!("volume {name} exists, but its name is reserved. Remove it"))),
                false => Ok(()),
            }
        };
        if let Some(known) = self.known(&name) {
            check_owner(&known)?;
            check_agrees(&known, &request)?;
            // The plugin may have lost the volume, or another node may have removed it.
            self.provide(&known).await?;
            return match request.options.get(SIZE_OPTION) {
                Some(size) if known.is_btrfs() && request.options != known.options => {
                    self.grow(known, size).await
                }
                _ => Ok(known),
            };
        }
        self.check_not_moving(&name)?;
        if gantry_model::task_volume::is_copy_name(&name) {
            return Err(rejected(format!(
                "volume {name} does not exist, and its name is reserved for snapshots and data that was set aside"
            )));
        }
        self.check_limit(team_of(&request.labels))?;
        let is_open = request.driver.is_empty() && request.options.is_empty() && !anonymous;
        let found = if is_open { self.locate(&name).await? } else { None };
        found.iter().try_for_each(check_owner)?;
        let driver = if request.driver.is_empty() { LOCAL.to_owned() } else { request.driver };
        let mut labels = request.labels;
        if anonymous {
            labels.entry(ANONYMOUS_LABEL.to_owned()).or_default();
        }
        let mut record = VolumeRecord {
            anonymous: labels.contains_key(ANONYMOUS_LABEL),
            labels,
            options: request.options,
            owner: owner.cloned(),
            ..found.unwrap_or_else(|| VolumeRecord::bare(name.clone(), driver, Timestamp::now()))
        };
        match self.external(&record.driver) {
            Some(external) => {
                self.provide(&record).await?;
                record.is_global = external.is_global().await;
            }
            None => self.make(&record).await?,
        }
        self.inner.context.records.put(Table::Volumes, &name, &record).await?;
        self.know(record.clone());
        self.event("create", &record);
        Ok(record)
    }

    /// Checks that `team` may have one more volume on this node.
    fn check_limit(&self, team: &str) -> Result<()> {
        let wanted =
            || self.inner.known.lock().values().filter(|it| team_of(&it.labels) == team).count() as u64 + 1;
        self.inner
            .context
            .teams
            .0
            .get()
            .map_or(Ok(()), |it| it.check_volumes(team, &wanted).map_err(rejected))
    }

    /// Asks the volume's plugin to create the volume if the plugin does not have it.
    async fn provide(&self, record: &VolumeRecord) -> Result<()> {
        match self.external(&record.driver) {
            Some(external) if external.get(&record.name).await?.is_none() => self.make(record).await,
            _ => Ok(()),
        }
    }

    async fn make(&self, record: &VolumeRecord) -> Result<()> {
        let (driver, record) = (self.driver(&record.driver), record.clone());
        blocking("creating a volume", move || driver.create(&record.name, &record.options)).await
    }

    fn event(&self, action: &str, record: &VolumeRecord) {
        let event = Event::local("volume", action, &record.name).with("driver", &record.driver);
        self.inner.context.publish(event);
    }

    /// Lists the volumes that match `filters` (`name`, `label`, `driver`, `dangling`), sorted by name.
    ///
    /// # Errors
    ///
    /// Fails if a filter is unknown or a name pattern is too large.
    pub fn list(&self, filters: &Filters) -> Result<Vec<VolumeView>> {
        filter::only(filters, &["name", "label", "label!", "driver", "dangling", "scope"])?;
        let names = filter::NameFilter::from_filters(filters)?;
        let used = self.users();
        let known = self.inner.known.lock().clone();
        let mut list: Vec<VolumeView> = known
            .into_values()
            .map(|record| self.view(record))
            .filter(|v| filter::volume(v, filters, &names, used.contains_key(&v.name)))
            .collect();
        list.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(list)
    }

    /// Returns whether a volume is a directory or a btrfs volume of the local driver.
    pub(crate) fn is_plain(&self, name: &str) -> bool {
        self.get(name).is_ok_and(|volume| volume.driver == "local" && has_own_storage(&volume.options))
    }

    /// Looks up a volume by name without querying plugins.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NoSuchVolume`] if the engine has no record of the volume.
    pub fn get(&self, name: &str) -> Result<VolumeView> {
        Ok(self.view(self.record(name)?))
    }

    /// Removes an unused volume. With `force`, a missing volume is ignored, and the record is deleted even if
    /// the plugin fails.
    ///
    /// # Errors
    ///
    /// Fails if the volume is in use or does not exist, or if its data or record cannot be deleted.
    pub async fn remove(&self, name: &str, force: bool) -> Result<()> {
        let (this, name) = (self.clone(), name.to_owned());
        run_to_completion("removing a volume", async move { this.remove_now(&name, force).await }).await
    }

    /// Removes an anonymous volume of a removed container. Failures are retried on the next engine start.
    pub(crate) async fn remove_anonymous(&self, name: &str) -> Result<()> {
        let Some(record) = self.known(name) else { return Ok(()) };
        // Do not block engine startup on a plugin. The volume is removed afterward.
        if self.external(&record.driver).is_some() && !self.inner.is_open.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.remove(name, false).await
    }

    async fn remove_now(&self, name: &str, force: bool) -> Result<()> {
        let _alone = self.inner.locks.acquire(name).await;
        let record = match self.known(name) {
            None => self.locate(name).await?,
            known => known,
        };
        let Some(record) = record else {
            return if force { Ok(()) } else { Err(Error::NoSuchVolume(name.to_owned())) };
        };
        self.check_unused(name)?;
        match self.drop_unused(record.clone()).await {
            Err(Error::Plugin(error)) if force || self.is_lost(&record, &error).await => {
                tracing::warn!(
                    volume = name,
                    error = crate::error::whole(&error),
                    "plugin failed to remove the volume; removing the volume from the engine database anyway"
                );
                self.inner.context.records.remove(Table::Volumes, name).await?;
                self.inner.known.lock().remove(name);
                self.event("destroy", &record);
                Ok(())
            }
            other => other,
        }
    }

    /// Returns whether the plugin rejected a removal because it does not have the volume.
    async fn is_lost(&self, record: &VolumeRecord, refusal: &gantry_plugin::Error) -> bool {
        let Some(external) = self.external(&record.driver).filter(|_| refusal.is_refusal()) else {
            return false;
        };
        external.lacks(&record.name).await
    }

    /// Removes an unused volume. The caller must hold its lock.
    async fn drop_unused(&self, record: VolumeRecord) -> Result<()> {
        let (driver, name) = (self.driver(&record.driver), record.name.clone());
        let (first, aside) = (Arc::clone(&driver), name.clone());
        // Move the files aside before deleting the record. After a crash the volume is then either intact or
        // gone, and its files never leak into a new volume of the same name.
        blocking("removing a volume", move || first.set_aside(&aside)).await?;
        if let Err(error) = self.inner.context.records.remove(Table::Volumes, &name).await {
            if let Err(error) = driver.put_back(&name) {
                let error = error.full_message();
                tracing::error!(
                    volume = name,
                    error,
                    "failed to put a volume's data back after an unsuccessful removal. The volume will be \
                     restored when the daemon restarts"
                );
            }
            return Err(error);
        }
        self.inner.known.lock().remove(&name);
        blocking("removing a volume", move || driver.discard(&name)).await?;
        self.event("destroy", &record);
        Ok(())
    }

    /// Removes unused anonymous volumes. With the filter `all=true`, also removes unused named volumes.
    /// Plugin volumes are kept because other nodes may use them. Data that was set aside is kept too.
    ///
    /// # Errors
    ///
    /// Fails if a filter is unknown or a volume's data or record cannot be deleted.
    pub async fn prune(&self, filters: &Filters) -> Result<PruneResult> {
        self.prune_among(filters, |_, _| true).await
    }

    /// Returns the volumes that [`Self::prune`] would remove.
    ///
    /// # Errors
    ///
    /// Fails if a filter other than `label`, `label!` or `all` is given.
    pub fn prunable(&self, filters: &Filters) -> Result<Vec<VolumeView>> {
        filter::only(filters, &["label", "label!", "all"])?;
        let all = filters.get("all").is_some_and(|v| v.iter().any(|v| v == "1" || v == "true"));
        let (used, mut volumes) = (self.users(), self.list(&Filters::new())?);
        volumes.retain(|volume| {
            (all || volume.anonymous)
                && !is_set_aside(&volume.name)
                && !is_copy_name(&volume.name)
                && self.built_in(&volume.driver).is_some()
                && !used.contains_key(&volume.name)
                && filter::prunable(&volume.labels, volume.created, filters, None)
        });
        Ok(volumes)
    }

    /// Checks that no container references a volume.
    ///
    /// # Errors
    ///
    /// Returns [`Error::VolumeInUse`] with the IDs of the referencing containers.
    pub fn check_unused(&self, name: &str) -> Result<()> {
        let Some(users) = self.users().remove(name) else { return Ok(()) };
        Err(Error::VolumeInUse {
            name: name.to_owned(),
            users: users.into_iter().map(String::from).collect(),
        })
    }

    /// Prunes only the volumes whose name and labels satisfy `accepts`. See [`Self::prune`].
    ///
    /// # Errors
    ///
    /// Fails if a filter is unknown or a volume's data or record cannot be deleted.
    pub async fn prune_among(
        &self,
        filters: &Filters,
        accepts: impl Fn(&str, &BTreeMap<String, String>) -> bool,
    ) -> Result<PruneResult> {
        let mut pruned = PruneResult::default();
        for volume in self.prunable(filters)?.into_iter().filter(|it| accepts(&it.name, &it.labels)) {
            let size = volume_size(&volume).await?;
            match self.remove(&volume.name, false).await {
                Ok(()) => {}
                // The volume was referenced or removed concurrently.
                Err(Error::VolumeInUse { .. } | Error::NoSuchVolume(_)) => continue,
                Err(error) => return Err(error),
            }
            pruned.removed.push(volume.name);
            pruned.space_reclaimed += size;
        }
        let reclaimed = pruned.space_reclaimed.to_string();
        self.inner.context.publish(Event::local("volume", "prune", "").with("reclaimed", reclaimed));
        Ok(pruned)
    }

    /// Returns the size in bytes of a plain local volume. Returns `None` for any other volume, because
    /// measuring such a volume could block while waiting for a remote server.
    pub async fn plain_size(&self, name: &str) -> Option<u64> {
        let volume = self.get(name).ok().filter(|_| self.is_plain(name))?;
        volume_size(&volume).await.ok()
    }

    /// Returns the local volumes with their size in bytes and reference count.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Cancelled`] if the task that measures a volume is canceled.
    pub async fn sizes(&self) -> Result<Vec<(VolumeView, u64, usize)>> {
        let users = self.users();
        let mut all = Vec::new();
        for volume in self.list(&Filters::new())?.into_iter().filter(|it| self.built_in(&it.driver).is_some())
        {
            let size = volume_size(&volume).await?;
            let count = users.get(&volume.name).map_or(0, BTreeSet::len);
            all.push((volume, size, count));
        }
        Ok(all)
    }
}

/// Recovery on engine startup.
impl Volumes {
    /// Reconciles the records with the volumes on disk. Must run before containers are recovered. Volumes
    /// with unreadable records are left alone.
    pub(crate) async fn find(&self, unreadable: &BTreeSet<String>) -> Result<()> {
        let driver = self.driver(LOCAL);
        let is_known = |name: &str| self.known(name).is_some() || unreadable.contains(name);
        for DiscoveredVolume { name, created } in driver.found(&is_known)? {
            tracing::warn!(
                volume = name,
                "found a volume on disk that is missing from the engine database; adding the volume to the \
                 database"
            );
            // Anonymous volume names have the same format as container IDs.
            let anonymous = ContainerId::parse(&name).is_ok();
            let size = btrfs::Image(&self.dir(&name)).size().ok().map(|bytes| bytes.to_string());
            let mut record =
                VolumeRecord { anonymous, ..VolumeRecord::bare(name, LOCAL.to_owned(), created) };
            if let Some(size) = size {
                record.options =
                    [(FILESYSTEM_OPTION.into(), "btrfs".into()), (SIZE_OPTION.into(), size)].into();
            }
            self.inner.context.records.put(Table::Volumes, &record.name, &record).await?;
            self.know(record);
        }
        let this = self.clone();
        blocking("mounting volumes", move || {
            this.mount_images();
            Ok(())
        })
        .await
    }

    /// Releases stale volume mounts. Also removes anonymous volumes that were left behind when the creation
    /// or removal of a container was interrupted. Call this method only after all containers have been
    /// loaded.
    pub(crate) async fn release_orphans(
        &self,
        is_container: impl Fn(&ContainerId) -> bool,
        runs: impl Fn(&str) -> bool,
    ) {
        self.inner.is_open.store(true, Ordering::Relaxed);
        let user_runs = |holder: &str| holder.split(' ').next().is_some_and(&runs);
        self.inner
            .context
            .config
            .plugins
            .pending_cleanups()
            .release_orphans(plugin::HOLDER_PREFIX, user_runs);
        let users = self.users();
        let known = self.inner.known.lock().clone();
        for (name, record) in known {
            // The volume may have been left mounted before the restart.
            self.unmount_one(&name, "");
            if record.owner.is_none_or(|owner| is_container(&owner)) || users.contains_key(&name) {
                continue;
            }
            let (this, is_external) = (self.clone(), self.external(&record.driver).is_some());
            let removal = async move {
                if let Err(error) = this.remove(&name, false).await {
                    let error = error.full_message();
                    tracing::warn!(volume = name, error, "failed to remove orphaned anonymous volume");
                }
            };
            // Do not block engine startup on a plugin.
            if is_external { drop(gantry_task::spawn(removal)) } else { removal.await }
        }
    }
}

/// Runs `work` in a separate task, so that `work` finishes even if the caller is canceled. If `work` were
/// canceled, the volume's lock could be released while a driver call is still running.
pub(crate) async fn run_to_completion<T: Send + 'static>(
    operation: &'static str,
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    gantry_task::spawn(work).await.map_err(|_| Error::Cancelled(operation))?
}

async fn volume_size(volume: &VolumeView) -> Result<u64> {
    let path = volume.mountpoint.clone();
    blocking("volume size", move || Ok(tree_size(&path))).await
}

/// Rejects a request whose driver or options differ from those of the existing volume.
fn check_agrees(known: &VolumeRecord, request: &VolumeRequest) -> Result<()> {
    if !request.driver.is_empty() && request.driver != known.driver {
        return Err(Conflict::VolumeDriver { name: known.name.clone(), driver: known.driver.clone() }.into());
    }
    // A btrfs volume grows to the requested size.
    let is_fixed = |(key, _): &(&String, &String)| !known.is_btrfs() || *key != SIZE_OPTION;
    let differs = request.options.iter().filter(is_fixed).ne(known.options.iter().filter(is_fixed));
    if !request.options.is_empty() && differs {
        return Err(Conflict::VolumeOptions(known.name.clone()).into());
    }
    Ok(())
}

/// Returns the requested name or generates a random one.
fn named(request: &VolumeRequest) -> Result<String> {
    match request.name.as_deref() {
        None | Some("") => random_id(),
        Some(name) => Ok(name.to_owned()),
    }
}

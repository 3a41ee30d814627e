//! Volumes: named folders that outlive containers.
//!
//! A driver, which is chosen by its name, stores the content. This module contains everything that all
//! drivers have in common: names, labels, records, and the users of a volume. A container uses its volumes
//! from the start of its creation until its removal.

mod collect;
mod copy;
mod driver;
mod fill;
mod local;
mod locks;
mod shared;

pub use collect::{Contents, VolumeStock};
pub use driver::{Found, VolumeDriver};
pub use shared::Gathered;

use crate::context::{Context, blocking, random_id};
use crate::error::{Error, Result, parameter};
use crate::events::Event;
use crate::filter;
use crate::folders::tree_size;
use crate::record::{Table, VolumeRecord};
use crate::request::{Filters, Pruned, VolumeRequest, VolumeView};
use gantry_linux::root::{Links, Root};
use gantry_model::container::{ContainerMount, MountSource as Source, check_volume_name};
use jiff::Timestamp;
use locks::Locks;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

/// Docker's label for volumes without a name from the user. `volume prune` removes these.
const ANONYMOUS: &str = "com.docker.volume.anonymous";
/// The default driver.
pub(crate) const LOCAL: &str = "local";

/// The containers that use each volume.
type Users = BTreeMap<String, BTreeSet<String>>;

/// The volumes of one engine. Cloning is cheap.
#[derive(Clone)]
pub struct Volumes {
    inner: Arc<Inner>,
}

struct Inner {
    context: Arc<Context>,
    drivers: RwLock<BTreeMap<String, Arc<dyn VolumeDriver>>>,
    known: Mutex<HashMap<String, VolumeRecord>>,
    /// Containers that refer to a volume, including those that are being created.
    users: Mutex<Users>,
    /// Running containers with a volume. It is mounted for the first one, and unmounted after the last.
    mounted: Mutex<Users>,
    locks: Locks,
}

impl std::fmt::Debug for Volumes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Volumes").finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Volumes {
    pub(crate) fn new(context: Arc<Context>, known: HashMap<String, VolumeRecord>) -> Self {
        let local: Arc<dyn VolumeDriver> = Arc::new(local::Local::new(Arc::clone(&context)));
        let inner = Inner {
            context,
            drivers: RwLock::new(BTreeMap::from([(LOCAL.to_owned(), local)])),
            known: Mutex::new(known),
            users: Mutex::default(),
            mounted: Mutex::default(),
            locks: Locks::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Registers a driver under a name.
    pub fn add_driver(&self, name: &str, driver: Arc<dyn VolumeDriver>) {
        let mut drivers = self.inner.drivers.write().unwrap_or_else(PoisonError::into_inner);
        drivers.insert(name.to_owned(), driver);
    }

    /// The names of all drivers.
    pub fn drivers(&self) -> Vec<String> {
        self.inner.drivers.read().unwrap_or_else(PoisonError::into_inner).keys().cloned().collect()
    }

    fn driver(&self, name: &str) -> Result<Arc<dyn VolumeDriver>> {
        let name = if name.is_empty() { LOCAL } else { name };
        let drivers = self.inner.drivers.read().unwrap_or_else(PoisonError::into_inner);
        drivers.get(name).cloned().ok_or_else(|| Error::NoSuchVolumeDriver(name.to_owned()))
    }

    fn known(&self, name: &str) -> Option<VolumeRecord> {
        lock(&self.inner.known).get(name).cloned()
    }

    fn record(&self, name: &str) -> Result<VolumeRecord> {
        self.known(name).ok_or_else(|| Error::NoSuchVolume(name.to_owned()))
    }

    fn know(&self, record: VolumeRecord) {
        lock(&self.inner.known).insert(record.name.clone(), record);
    }

    /// The path of a volume's content; empty if its driver is missing.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        let driver = self.known(name).map_or_else(String::new, |record| record.driver);
        self.driver(&driver).map_or_else(|_| PathBuf::new(), |driver| driver.path(name))
    }

    fn view(&self, record: VolumeRecord) -> VolumeView {
        VolumeView {
            mountpoint: self.path(&record.name),
            name: record.name,
            driver: record.driver,
            created: record.created,
            labels: record.labels,
            options: record.options,
            anonymous: record.anonymous,
            released: record.released,
        }
    }

    /// Creates a volume, or returns the existing one with that name. Refuses options that differ from those
    /// of the existing one.
    pub async fn create(&self, request: VolumeRequest) -> Result<VolumeView> {
        self.check(&request)?;
        let name = named(&request)?;
        let anonymous = request.name.as_deref().is_none_or(str::is_empty);
        let _alone = self.inner.locks.alone(&name).await;
        let record = self.ensure(name, request, anonymous, None).await?;
        Ok(self.view(record))
    }

    fn check(&self, request: &VolumeRequest) -> Result<()> {
        let driver = self.driver(&request.driver)?;
        if let Some(name) = request.name.as_deref().filter(|name| !name.is_empty()) {
            check_volume_name(name).map_err(|error| parameter(error.to_string()))?;
        }
        driver.check(&request.options)
    }

    /// Returns the volume with this name, and creates it if there is none. The caller must hold its lock.
    async fn ensure(
        &self,
        name: String,
        request: VolumeRequest,
        anonymous: bool,
        owner: Option<&str>,
    ) -> Result<VolumeRecord> {
        if let Some(known) = self.known(&name) {
            let conflict = |what: String| Error::Conflict(format!("create {name}: conflict: {what}"));
            if !request.driver.is_empty() && request.driver != known.driver {
                return Err(conflict(format!("volume already exists with driver {}", known.driver)));
            }
            if !request.options.is_empty() && request.options != known.options {
                return Err(conflict("volume already exists but specified options are different".to_owned()));
            }
            return Ok(known);
        }
        let driver = self.driver(&request.driver)?;
        let mut labels = request.labels;
        if anonymous {
            labels.entry(ANONYMOUS.to_owned()).or_default();
        }
        let record = VolumeRecord {
            name: name.clone(),
            driver: if request.driver.is_empty() { LOCAL.to_owned() } else { request.driver },
            created: Timestamp::now(),
            anonymous: labels.contains_key(ANONYMOUS),
            labels,
            options: request.options,
            owner: owner.map(str::to_owned),
            released: None,
        };
        let made = record.clone();
        blocking("making a volume", move || driver.create(&made.name, &made.options)).await?;
        self.inner.context.records.put(Table::Volumes, &name, &record).await?;
        self.know(record.clone());
        self.event("create", &record);
        Ok(record)
    }

    fn event(&self, action: &str, record: &VolumeRecord) {
        let event = Event::local("volume", action, &record.name).with("driver", &record.driver);
        self.inner.context.publish(event);
    }

    /// Publishes that a container that starts has mounted a volume.
    pub(crate) fn tell_of_mount(&self, name: &str, container: &str, mount: &ContainerMount) {
        let event = self
            .use_of("mount", name, container)
            .with("destination", &mount.destination)
            .with("propagation", mount.propagation.to_string())
            .with("read/write", mount.rw.to_string());
        self.inner.context.publish(event);
    }

    /// Publishes that a container that has ended uses its volumes no more.
    pub(crate) fn tell_of_unmounts(&self, mounts: &[ContainerMount], container: &str) {
        for name in mounts.iter().filter_map(volume_of) {
            self.inner.context.publish(self.use_of("unmount", name, container));
        }
    }

    fn use_of(&self, action: &str, name: &str, container: &str) -> Event {
        let driver = self.known(name).map_or_else(String::new, |record| record.driver);
        Event::local("volume", action, name).with("container", container).with("driver", driver)
    }

    /// Volumes that match the filters (name, label, driver, dangling), sorted by name.
    pub fn list(&self, filters: &Filters) -> Result<Vec<VolumeView>> {
        filter::only(filters, &["name", "label", "label!", "driver", "dangling", "scope"])?;
        let used = self.users();
        let known = lock(&self.inner.known).clone();
        let mut list: Vec<VolumeView> = known
            .into_values()
            .map(|record| self.view(record))
            .filter(|v| filter::volume(v, filters, used.contains_key(&v.name)))
            .collect();
        list.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(list)
    }

    /// A volume by name.
    pub fn get(&self, name: &str) -> Result<VolumeView> {
        Ok(self.view(self.record(name)?))
    }

    /// Removes a volume that no container refers to. With `force`, it is not an error if it does not exist.
    pub async fn remove(&self, name: &str, force: bool) -> Result<()> {
        let _alone = self.inner.locks.alone(name).await;
        let record = match self.record(name) {
            Err(_) if force => return Ok(()),
            other => other?,
        };
        if let Some(users) = self.users().remove(name) {
            return Err(Error::VolumeInUse { name: name.to_owned(), users: users.into_iter().collect() });
        }
        self.drop_unused(record).await
    }

    /// Removes an unused volume. The caller must hold its lock.
    async fn drop_unused(&self, record: VolumeRecord) -> Result<()> {
        let (driver, name) = (self.driver(&record.driver)?, record.name.clone());
        let (first, aside) = (Arc::clone(&driver), name.clone());
        // The files are set aside before the record is removed. If the process dies in between, the volume is
        // either complete or gone. Its files never appear in the next volume with this name.
        blocking("removing a volume", move || first.set_aside(&aside)).await?;
        if let Err(error) = self.inner.context.records.remove(Table::Volumes, &name).await {
            if let Err(error) = driver.put_back(&name) {
                let error = error.whole();
                tracing::error!(
                    volume = name,
                    error,
                    "a volume that could not be removed comes back with the next start"
                );
            }
            return Err(error);
        }
        lock(&self.inner.known).remove(&name);
        driver.discard(&name)?;
        self.event("destroy", &record);
        Ok(())
    }

    /// Removes unused volumes: anonymous ones and, with the filter `all=true`, named ones too.
    pub async fn prune(&self, filters: &Filters) -> Result<Pruned> {
        filter::only(filters, &["label", "label!", "all"])?;
        let all = filters.get("all").is_some_and(|v| v.iter().any(|v| v == "1" || v == "true"));
        let used = self.users();
        let mut pruned = Pruned::default();
        for volume in self.list(&Filters::new())? {
            let chosen = (all || volume.anonymous)
                && !used.contains_key(&volume.name)
                && filter::prunable(&volume.labels, volume.created, filters, None);
            if !chosen {
                continue;
            }
            let size = volume_size(&volume).await?;
            match self.remove(&volume.name, false).await {
                Ok(()) => {}
                // Someone has started to use it meanwhile, or has removed it.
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

    /// All volumes, with their size and the number of containers that use them.
    pub async fn sizes(&self) -> Result<Vec<(VolumeView, u64, usize)>> {
        let users = self.users();
        let mut all = Vec::new();
        for volume in self.list(&Filters::new())? {
            let size = volume_size(&volume).await?;
            let count = users.get(&volume.name).map_or(0, BTreeSet::len);
            all.push((volume, size, count));
        }
        Ok(all)
    }
}

/// The use of volumes by containers.
impl Volumes {
    fn users(&self) -> Users {
        lock(&self.inner.users).clone()
    }

    /// Registers a container as a user of the volumes among its mounts.
    pub(crate) fn hold(&self, container: &str, mounts: &[ContainerMount]) {
        let mut users = lock(&self.inner.users);
        for name in mounts.iter().filter_map(volume_of) {
            users.entry(name.to_owned()).or_default().insert(container.to_owned());
        }
    }

    /// Unregisters a container that was removed or never finished.
    pub(crate) fn release(&self, container: &str) {
        lock(&self.inner.users).retain(|_, containers| {
            containers.remove(container);
            !containers.is_empty()
        });
    }

    /// Creates the volumes that a new container names, and fills empty ones from its image. Writes the
    /// volumes' names to the mounts. From here on, the container counts as a user.
    pub(crate) async fn prepare(
        &self,
        container: &str,
        mounts: &mut [ContainerMount],
        lower: &[PathBuf],
    ) -> Result<()> {
        for mount in mounts {
            let Source::Volume { name, driver, options, labels, no_copy, subpath, anonymous } =
                &mut mount.source
            else {
                continue;
            };
            let request = VolumeRequest {
                name: Some(name.clone()),
                driver: driver.clone(),
                options: options.clone(),
                labels: labels.clone(),
            };
            // After 404, clients would pull an image.
            self.check(&request).map_err(|error| parameter(error.to_string()))?;
            *name = named(&request)?;
            let _alone = self.inner.locks.alone(name).await;
            let owner = anonymous.then_some(container);
            let record = self.ensure(name.clone(), request, *anonymous, owner).await?;
            lock(&self.inner.users).entry(name.clone()).or_default().insert(container.to_owned());
            if !*no_copy {
                let content = fill::Content { lower, path: &mount.destination, subpath };
                self.fill(&record, container, content).await?;
            }
        }
        Ok(())
    }

    /// Removes the anonymous volumes of a container whose creation failed.
    pub(crate) async fn drop_of(&self, container: &str) {
        let known = lock(&self.inner.known).clone();
        for record in known.into_values().filter(|record| record.owner.as_deref() == Some(container)) {
            if let Err(error) = self.remove(&record.name, true).await {
                let error = error.whole();
                tracing::warn!(volume = record.name, error, "remove a volume that nobody got");
            }
        }
    }

    /// Keeps an anonymous volume although its container is removed. This is written before any later record.
    pub(crate) fn disown(&self, name: &str, used: Timestamp) {
        let Some(record) = self.known(name).filter(|record| record.owner.is_some()) else { return };
        let record = VolumeRecord { owner: None, released: Some(used), ..record };
        drop(self.inner.context.records.put(Table::Volumes, name, &record));
        self.know(record);
    }

    /// Mounts a volume for a running container. Returns the path of its content, or of a part of it. The part
    /// is resolved beneath the volume, because containers write the content. The path refers to a descriptor,
    /// so a container that replaces the part by a link meanwhile has no effect (CVE-2021-30465). Blocks.
    pub(crate) fn mount(
        &self,
        name: &str,
        subpath: &str,
        container: &str,
    ) -> Result<(PathBuf, Option<OwnedFd>)> {
        let record = self.record(name)?;
        self.take_over(&record)?;
        let path = self.mount_whole(&record, container)?;
        if subpath.is_empty() {
            return Ok((path, None));
        }
        let fd = Root::open(&path)?.open_path(subpath, Links::Follow)?;
        let named = format!("/proc/{}/fd/{}", std::process::id(), fd.as_raw_fd());
        Ok((named.into(), Some(fd)))
    }

    fn mount_whole(&self, record: &VolumeRecord, container: &str) -> Result<PathBuf> {
        let driver = self.driver(&record.driver)?;
        let mut mounted = lock(&self.inner.mounted);
        let holders = mounted.entry(record.name.clone()).or_default();
        if holders.is_empty() {
            driver.mount(&record.name, &record.options)?;
        }
        holders.insert(container.to_owned());
        Ok(driver.path(&record.name))
    }

    /// Unregisters the run of a container. After the last one, a volume is unmounted. Blocks.
    pub(crate) fn unmount(&self, mounts: &[ContainerMount], container: &str) {
        for name in mounts.iter().filter_map(volume_of) {
            self.unmount_one(name, container);
        }
    }

    fn unmount_one(&self, name: &str, container: &str) {
        let mut mounted = lock(&self.inner.mounted);
        let others = mounted.get_mut(name).is_some_and(|holders| {
            holders.remove(container);
            !holders.is_empty()
        });
        if !others {
            mounted.remove(name);
            self.unmount_unheld(name);
        }
    }

    fn unmount_unheld(&self, name: &str) {
        let Ok(record) = self.record(name) else { return };
        let done = self.driver(&record.driver).and_then(|driver| driver.unmount(name, &record.options));
        if let Err(error) = done {
            tracing::warn!(volume = name, error = error.whole(), "unmount volume");
        }
    }
}

/// Steps for opening the engine.
impl Volumes {
    /// Makes records and drivers match, before any container needs a volume. Unreadable records and their
    /// volumes are not touched.
    pub(crate) async fn find(&self, unreadable: &BTreeSet<String>) -> Result<()> {
        let driver = self.driver(LOCAL)?;
        let is_known = |name: &str| self.known(name).is_some() || unreadable.contains(name);
        for Found { name, created } in driver.found(&is_known)? {
            tracing::warn!(volume = name, "a folder without a record is taken for a volume");
            let record = VolumeRecord {
                driver: LOCAL.to_owned(),
                created,
                labels: BTreeMap::new(),
                options: BTreeMap::new(),
                // The engine gives names of this form to anonymous volumes.
                anonymous: gantry_model::id::ContainerId::parse(&name).is_ok(),
                owner: None,
                released: None,
                name,
            };
            self.inner.context.records.put(Table::Volumes, &record.name, &record).await?;
            self.know(record);
        }
        Ok(())
    }

    /// Releases volumes that only removed containers used. All containers must already be known. An anonymous
    /// volume without its container was about to be removed too, or belonged to a creation that failed.
    pub(crate) async fn release_orphans(&self, is_container: impl Fn(&str) -> bool) {
        let users = self.users();
        let known = lock(&self.inner.known).clone();
        for (name, record) in known {
            let orphan = record.owner.is_some_and(|owner| !is_container(&owner));
            if orphan
                && !users.contains_key(&name)
                && let Err(error) = self.remove(&name, true).await
            {
                let error = error.whole();
                tracing::warn!(volume = name, error, "remove the volume of a container that is gone");
            }
            // A previous engine may have left it mounted without a user.
            let mounted = lock(&self.inner.mounted);
            if !mounted.contains_key(&name) {
                self.unmount_unheld(&name);
            }
        }
    }
}

async fn volume_size(volume: &VolumeView) -> Result<u64> {
    let path = volume.mountpoint.clone();
    blocking("volume size", move || Ok(tree_size(&path))).await
}

/// The requested name, or a random one.
fn named(request: &VolumeRequest) -> Result<String> {
    match request.name.as_deref() {
        None | Some("") => random_id(),
        Some(name) => Ok(name.to_owned()),
    }
}

/// The volume of a mount, if it has one.
fn volume_of(mount: &ContainerMount) -> Option<&str> {
    match &mount.source {
        Source::Volume { name, .. } => Some(name),
        _ => None,
    }
}

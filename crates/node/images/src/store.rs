//! The on-disk store for a node's images, layers and container root file systems.
//!
//! ```text
//! lock                      held by the process that has the store open
//! catalog.redb              records of images, names, layers and containers
//! catalog.journal           records not yet committed to catalog.redb
//! blobs/sha256/<digest>     manifests, configs and compressed layers
//! layers/<chain id>/diff    unpacked, immutable layers
//! containers/<id>/{upper,work}
//! partial/<digest>          resumable downloads
//! tmp/  trash/              staging and pending deletion; emptied on open
//! ```
//!
//! Files are written before their record, so only complete objects are visible. An object survives a process
//! crash as soon as it is recorded, but survives a host crash only after the next flush ([`Store::flush`]).
//! Unrecorded files left by a crash are removed, except for resumable downloads.

pub(crate) mod lease;
pub mod p2p;

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use gantry_model::digest::{Digest, ImageId};
use gantry_model::reference::Reference;

use self::lease::{Lease, LeaseScope, Leases};
use crate::catalog::{Catalog, Change, FLUSH_DELAY, ImageRecord, LayerRecord, LayerRef, State};
use crate::content::{ContentStore, random_name};
use crate::error::{Error, Result};
use crate::layer::{Expected, UnpackedLayer, take_layer};
use crate::trash::Trash;
use crate::unpack::Limits;

/// How long an interrupted download is kept for resumption.
const PARTIAL_TTL: Duration = Duration::from_secs(7 * 24 * 3600);
/// Name of the file that lists a layer's implied directories (those without their own tar entry), separated
/// by NUL bytes.
pub(crate) const IMPLIED_DIRS_FILE: &str = "implied";

/// A node's images, layers, build cache and container root file systems.
#[derive(Debug)]
pub struct Store {
    dir: PathBuf,
    pub(crate) content: ContentStore,
    pub(crate) catalog: Catalog,
    pub(crate) trash: Trash,
    pub(crate) limits: Limits,
    pub(crate) leases: Mutex<Leases>,
    pub(crate) reclaimer: OnceLock<Arc<dyn SpaceReclaimer>>,
    pub(crate) in_progress: p2p::InProgress,
    /// Per-blob locks, held for the duration of a download.
    downloads: Locks<tokio::sync::Mutex<()>>,
    /// Per-layer locks, held while unpacking. These are blocking mutexes, because Tokio's mutex would panic
    /// if locked synchronously on a runtime thread.
    chains: Locks<Mutex<()>>,
    /// The file lock that keeps other processes out of the store.
    _lock: File,
}

/// A hook that frees disk space before a pull.
pub trait SpaceReclaimer: std::fmt::Debug + Send + Sync {
    /// Frees disk space for a pull. The pull writes no data until the returned future completes. When this
    /// method is called, [`Store::pending_bytes`] already includes the space that the pull needs.
    fn reclaim(&self) -> BoxFuture<'static, ()>;
}

/// Per-digest locks that are created on demand and freed when unused.
#[derive(Debug, Default)]
pub struct Locks<L>(Mutex<HashMap<Digest, Weak<L>>>);

impl<L: Default> Locks<L> {
    /// Returns the lock for `digest`, creating it if necessary.
    pub fn get(&self, digest: &Digest) -> Arc<L> {
        let mut locks = self.0.lock();
        if let Some(found) = locks.get(digest).and_then(Weak::upgrade) {
            return found;
        }
        locks.retain(|_, weak| weak.strong_count() > 0);
        let fresh = Arc::new(L::default());
        locks.insert(*digest, Arc::downgrade(&fresh));
        fresh
    }
}

impl Store {
    /// Opens or creates the store in `dir` with the default archive limits.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Locked`] if another process has the store open. Also fails if the directory or
    /// catalog cannot be read or written.
    pub fn open(dir: impl AsRef<Path>) -> Result<Arc<Store>> {
        Store::open_with(dir, Limits::default())
    }

    /// Opens or creates the store in `dir`, cleans up after any crash and reconciles the catalog with the
    /// disk. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Locked`] if another process has the store open. Also fails if the directory or
    /// catalog cannot be read or written.
    pub fn open_with(dir: impl AsRef<Path>, limits: Limits) -> Result<Arc<Store>> {
        let dir = dir.as_ref().to_path_buf();
        for name in ["layers", "containers", "tmp", "empty"] {
            let path = dir.join(name);
            fs::create_dir_all(&path).map_err(Error::io("create directory", &path))?;
        }
        // Host users must not be able to read image files or run their setuid executables (CVE-2021-41091).
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o700))
            .map_err(Error::io("change mode of", &dir))?;
        // This is the top layer of image mounts, so it determines the attributes of their root.
        set_plain_mode(&dir.join("empty"))?;
        let guard = take_lock(&dir)?;
        let trash = Trash::open(dir.join("trash"))?;
        discard_all(&trash, &dir.join("tmp"))?;
        let content = ContentStore::open(&dir)?;
        content.expire_partials(SystemTime::now() - PARTIAL_TTL)?;
        let catalog = Catalog::open(&dir.join("catalog.redb"))?;
        let (leases, reclaimer, in_progress, downloads, chains) = Default::default();
        let store = Store {
            dir,
            content,
            catalog,
            trash,
            limits,
            leases,
            reclaimer,
            in_progress,
            downloads,
            chains,
            _lock: guard,
        };
        store.check()?;
        // Keep the completed layers of an interrupted pull as long as its partial downloads.
        store.gc_older_than(Some(SystemTime::now() - PARTIAL_TTL))?;
        Ok(Arc::new(store))
    }

    /// Returns the store's root directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the underlying blob store.
    pub fn content(&self) -> &ContentStore {
        &self.content
    }

    /// Returns the directory that contains an unpacked layer's files.
    pub(crate) fn layer_diff(&self, chain: &Digest) -> PathBuf {
        self.layer_dir(chain).join("diff")
    }

    pub(crate) fn layer_dir(&self, chain: &Digest) -> PathBuf {
        self.dir.join("layers").join(chain.hex())
    }

    pub(crate) fn container_dir(&self, id: &str) -> PathBuf {
        self.dir.join("containers").join(id)
    }

    /// Creates a temporary directory, which the caller must rename or discard.
    pub(crate) fn tmp_dir(&self) -> Result<PathBuf> {
        let path = self.dir.join("tmp").join(random_name());
        fs::create_dir(&path).map_err(Error::io("create directory", &path))?;
        Ok(path)
    }

    /// Blocks garbage collection and eviction until the lease is dropped.
    pub(crate) fn lease(self: &Arc<Self>) -> Lease {
        Lease::new(self, LeaseScope::All)
    }

    /// Acquires a lease that blocks garbage collection. Eviction can still run, but skips the content that
    /// the lease holder passes to [`Lease::claim`].
    pub(crate) fn narrow_lease(self: &Arc<Self>) -> Lease {
        Lease::new(self, LeaseScope::Claimed)
    }

    /// Returns the lock that deduplicates concurrent downloads of a blob.
    pub(crate) fn download_lock(&self, blob: &Digest) -> Arc<tokio::sync::Mutex<()>> {
        self.downloads.get(blob)
    }

    /// Returns the lock that deduplicates concurrent unpacking of a layer.
    pub(crate) fn chain_lock(&self, chain: &Digest) -> Arc<Mutex<()>> {
        self.chains.get(chain)
    }

    /// Reconciles the catalog with the disk when the store is opened.
    fn check(&self) -> Result<()> {
        self.catalog.change(|state| {
            let mut changes = Vec::new();
            let gone = |chain: &&Digest| !self.layer_diff(chain).is_dir();
            let lost: Vec<Digest> = state.layers.keys().filter(gone).copied().collect();
            changes.extend(lost.iter().map(|chain| Change::RemoveLayer(*chain)));
            let is_known = |image: &ImageId| state.images.contains_key(&image.digest());
            let lost_names = state.tags.iter().filter(|(_, image)| !is_known(image));
            changes.extend(lost_names.map(|(name, _)| Change::RemoveTag(name.clone())));
            for (id, record) in &state.images {
                if let Some(what) = self.damage(state, &lost, id, record) {
                    tracing::error!(image = %id, what, "removing an image that is corrupt on disk");
                    changes.extend(forget_image(state, ImageId::new(*id)));
                }
            }
            Ok::<_, Error>((changes, ()))
        })?;
        self.discard_unknown()?;
        self.restore_containers()
    }

    /// Re-creates container directories lost in a power failure, so that the container can still be started
    /// and removed.
    fn restore_containers(&self) -> Result<()> {
        for id in self.catalog.read().containers.keys() {
            for name in ["upper", "work"] {
                let path = self.container_dir(id).join(name);
                if !path.is_dir() {
                    tracing::warn!(container = %id, name, "re-creating a missing container directory");
                    fs::create_dir_all(&path).map_err(Error::io("create directory", &path))?;
                    set_plain_mode(&path)?;
                }
            }
        }
        Ok(())
    }

    /// If an image is unusable, returns the reason. A missing layer directory does not make the image
    /// unusable if the layer can be unpacked again from its blob.
    fn damage(
        &self,
        state: &State,
        lost: &[Digest],
        id: &Digest,
        record: &ImageRecord,
    ) -> Option<&'static str> {
        let whole = |digest: &Digest, size: u64| self.content.size(digest).is_ok_and(|found| found == size);
        if !whole(id, record.config_size) {
            return Some("its configuration is missing or truncated");
        }
        if !whole(&record.manifest.digest, record.manifest.size) {
            return Some("its manifest is missing or truncated");
        }
        let usable = |(chain, layer): (Digest, &crate::catalog::LayerRef)| {
            (state.layers.contains_key(&chain) && !lost.contains(&chain))
                || whole(&layer.blob.digest, layer.blob.size)
        };
        let all = record.chain().into_iter().zip(&record.layers).all(usable);
        (!all).then_some("a layer is missing: neither its blob nor its unpacked directory exists")
    }

    /// Discards directories that have no catalog record. Such directories are left by a crash during creation
    /// or removal.
    fn discard_unknown(&self) -> Result<()> {
        let state = self.catalog.read();
        let layers = self.dir.join("layers");
        for name in names(&layers)? {
            if !Digest::parse_hex(&name).is_some_and(|chain| state.layers.contains_key(&chain)) {
                self.trash.discard(&layers.join(name))?;
            }
        }
        let containers = self.dir.join("containers");
        for name in names(&containers)? {
            if !state.containers.contains_key(&name) {
                self.trash.discard(&containers.join(name))?;
            }
        }
        Ok(())
    }

    /// Removes unreferenced layers and blobs, and returns the number of blob bytes freed.
    ///
    /// If any lease is held, removes nothing and returns 0. Garbage collection then runs when the last lease
    /// is released.
    ///
    /// # Errors
    ///
    /// Fails if the catalog cannot be flushed or written, or files cannot be listed or removed.
    pub fn gc(&self) -> Result<u64> {
        self.gc_older_than(None)
    }

    /// Runs [`Store::gc`], restricted to content older than `than` if given.
    pub(crate) fn gc_older_than(&self, than: Option<SystemTime>) -> Result<u64> {
        let is_old =
            |stored: Option<SystemTime>| than.is_none_or(|than| stored.is_none_or(|time| time < than));
        let is_old_layer =
            |chain: &Digest| is_old(fs::metadata(self.layer_dir(chain)).and_then(|dir| dir.modified()).ok());
        let is_old_blob = |digest: &Digest| is_old(self.content.stat(digest).ok().map(|(_, stored)| stored));
        // Flush before deleting files. Otherwise a host crash could lose both an image and the image derived
        // from it.
        let leases = loop {
            let mut leases = self.leases.lock();
            if leases.are_held() {
                leases.wanted = true;
                return Ok(0);
            }
            if self.catalog.has_synced_images() {
                break leases;
            }
            drop(leases);
            self.flush()?;
        };
        // Hold the lease lock throughout, so that no new operation starts using content that is being
        // removed.
        let dead = self.catalog.change(|state| {
            let live = LiveSet::from_state(state);
            let dead: Vec<Digest> = state
                .layers
                .keys()
                .filter(|c| !live.chains.contains(c) && is_old_layer(c))
                .copied()
                .collect();
            let mut changes: Vec<Change> = dead.iter().map(|chain| Change::RemoveLayer(*chain)).collect();
            let unused = state.sources.keys().filter(|blob| !live.blobs.contains(blob) && is_old_blob(blob));
            changes.extend(unused.map(|blob| Change::RemoveSource(*blob)));
            Ok::<_, Error>((changes, dead))
        })?;
        for chain in &dead {
            self.trash.discard(&self.layer_dir(chain))?;
        }
        let live = LiveSet::from_state(&self.catalog.read());
        let mut freed = 0;
        for digest in self.content.list()? {
            if !live.blobs.contains(&digest) && is_old_blob(&digest) {
                freed += self.content.size(&digest).unwrap_or(0);
                self.content.remove(&digest)?;
            }
        }
        self.content.expire_partials(SystemTime::now() - PARTIAL_TTL)?;
        drop(leases);
        Ok(freed)
    }

    /// Removes partial downloads and returns the number of bytes freed. Does nothing while a lease is held,
    /// because a pull may be resuming them.
    pub(crate) fn discard_partials(&self) -> Result<u64> {
        let leases = self.leases.lock();
        if leases.are_held() {
            return Ok(0);
        }
        let freed = self.content.partials_size()?;
        self.content.expire_partials(SystemTime::now() + PARTIAL_TTL)?;
        Ok(freed)
    }

    /// Returns whether a local image has a layer with the same blob digest and diff ID. If so, the blob is
    /// already known to decompress to that diff ID.
    pub(crate) fn knows_pair(&self, layer: &LayerRef) -> bool {
        let same =
            |known: &LayerRef| known.blob.digest == layer.blob.digest && known.diff_id == layer.diff_id;
        self.catalog.read().images.values().any(|image| image.layers.iter().any(same))
    }

    /// Creates the layer `chain` and adds it to the catalog, unless the layer already exists. The callback
    /// `make` fills the new layer's directory. The caller must hold the chain lock. Performs blocking I/O.
    pub(crate) fn make_layer(
        &self,
        chain: &Digest,
        make: impl FnOnce(&Path) -> Result<UnpackedLayer>,
    ) -> Result<LayerRecord> {
        if let Some(found) = self.catalog.read().layers.get(chain) {
            return Ok(found.clone());
        }
        let dir = self.tmp_dir()?;
        let result = self.make_layer_in(&dir, chain, make);
        if result.is_err() {
            // If the directory was already moved into place, it is removed when the store is next opened.
            let _ = self.trash.discard(&dir);
        }
        result
    }

    fn make_layer_in(
        &self,
        dir: &Path,
        chain: &Digest,
        make: impl FnOnce(&Path) -> Result<UnpackedLayer>,
    ) -> Result<LayerRecord> {
        let diff = dir.join("diff");
        fs::create_dir(&diff).map_err(Error::io("create directory", &diff))?;
        set_plain_mode(&diff)?;
        let layer = make(&diff)?;
        self.commit_layer(dir, chain, &layer)
    }

    /// Moves an unpacked layer into place and adds an unsynced record. The caller must hold the chain lock.
    pub(crate) fn commit_layer(
        &self,
        dir: &Path,
        chain: &Digest,
        layer: &UnpackedLayer,
    ) -> Result<LayerRecord> {
        // A base layer, whose chain ID equals its diff ID, inherits nothing.
        if *chain != layer.diff_id {
            write_implied_dirs(dir, &layer.content.implied)?;
        }
        self.place_layer(dir, chain)?;
        let record = LayerRecord { diff_id: layer.diff_id, size: layer.content.bytes };
        let change = Change::PutLayer(*chain, record.clone());
        self.catalog.change_unsynced(FLUSH_DELAY, |_| Ok::<_, Error>((vec![change], ())))?;
        Ok(record)
    }

    /// Moves an unpacked layer to its final directory.
    pub(crate) fn place_layer(&self, dir: &Path, chain: &Digest) -> Result<()> {
        let target = self.layer_dir(chain);
        // An existing directory has no record and is left over from a failed attempt.
        self.trash.discard(&target)?;
        fs::rename(dir, &target).map_err(Error::io("rename to", &target))
    }

    /// Verifies a stored blob against `diff_id` and unpacks it if necessary. Performs blocking I/O.
    pub(crate) fn unpack_blob(&self, chain: &Digest, blob: &Digest, diff_id: &Digest) -> Result<()> {
        if self.catalog.read().layers.contains_key(chain) {
            // The layer came from another source, so this blob still has to be verified.
            return self.check_diff_id(blob, diff_id);
        }
        self.layer_from_blob(chain, blob, diff_id).map(drop)
    }

    /// Unpacks a stored blob unless the layer already exists. Performs blocking I/O.
    pub(crate) fn layer_from_blob(
        &self,
        chain: &Digest,
        blob: &Digest,
        diff_id: &Digest,
    ) -> Result<LayerRecord> {
        let chain_lock = self.chain_lock(chain);
        let _guard = chain_lock.lock();
        self.make_layer(chain, |diff| {
            let expected = Expected { diff_id: Some(*diff_id), ..Expected::default() };
            let file = self.content.open_blob(blob)?;
            let taken = take_layer(file, None, diff, &expected, &self.limits);
            taken.map(|(layer, _)| layer).map_err(|source| Error::Layer { layer: blob.to_string(), source })
        })
    }
}

/// Saves the list of a new layer's implied directories (those without their own tar entry).
fn write_implied_dirs(layer: &Path, implied: &BTreeSet<PathBuf>) -> Result<()> {
    if implied.is_empty() {
        return Ok(());
    }
    let names: Vec<&[u8]> = implied.iter().map(|path| path.as_os_str().as_bytes()).collect();
    let path = layer.join(IMPLIED_DIRS_FILE);
    std::fs::write(&path, names.join(&0)).map_err(Error::io("write", path))
}

fn take_lock(dir: &Path) -> Result<File> {
    let path = dir.join("lock");
    let options = File::options().read(true).write(true).create(true).truncate(false).open(&path);
    let file = options.map_err(Error::io("open", &path))?;
    match gantry_linux::file_lock::take(&file) {
        Ok(true) => Ok(file),
        Ok(false) => Err(Error::Locked(dir.to_path_buf())),
        Err(error) => Err(Error::io("lock", &path)(error)),
    }
}

fn discard_all(trash: &Trash, dir: &Path) -> Result<()> {
    for name in names(dir)? {
        trash.discard(&dir.join(name))?;
    }
    Ok(())
}

fn names(dir: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).map_err(Error::io("list", dir))? {
        let entry = entry.map_err(Error::io("list", dir))?;
        names.push(entry.file_name().to_string_lossy().into_owned());
    }
    Ok(names)
}

/// Sets a directory's mode to 755 regardless of the umask, because this mode becomes the mode of `/` in
/// containers.
pub(crate) fn set_plain_mode(path: &Path) -> Result<()> {
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).map_err(Error::io("change mode of", path))
}

/// Returns the changes that remove an image and all its names.
pub(crate) fn forget_image(state: &State, image: ImageId) -> Vec<Change> {
    let tags =
        state.tags.iter().filter(|(_, id)| **id == image).map(|(name, _)| Change::RemoveTag(name.clone()));
    let pins = state.pins.iter().filter(|(_, pin)| pin.image == image);
    let pins = pins.map(|(name, _)| Change::RemovePin(name.clone()));
    let named = |name: &&Reference| state.main(name) == Some(image);
    let others = state.others.keys().filter(named).map(|name| Change::PutOthers(name.clone(), Vec::new()));
    tags.chain(pins).chain(others).chain([Change::RemoveImage(image.digest())]).collect()
}

/// The layers and blobs referenced by images, containers and the build cache.
pub(crate) struct LiveSet {
    pub chains: std::collections::HashSet<Digest>,
    pub blobs: std::collections::HashSet<Digest>,
}

impl LiveSet {
    pub fn from_state(state: &State) -> LiveSet {
        let mut live = LiveSet { chains: Default::default(), blobs: Default::default() };
        for (id, record) in &state.images {
            live.chains.extend(record.chain());
            live.blobs.extend([*id, record.manifest.digest]);
            live.blobs.extend(record.layers.iter().map(|layer| layer.blob.digest));
            live.blobs.extend(record.origins.values().filter_map(|origin| origin.documents));
            live.blobs.extend(record.statements.iter().flat_map(BTreeMap::values));
        }
        // Keep the indexes that digest references point to.
        live.blobs.extend(state.pins.keys().filter_map(Reference::digest));
        for container in state.containers.values() {
            live.chains.extend(&container.chain);
            live.chains.extend(container.mounted.iter().flat_map(|mounted| &mounted.chain));
        }
        for step in state.steps.values() {
            live.chains.extend(step.chain());
            live.blobs.extend(step.layers.iter().map(|layer| layer.blob.digest));
        }
        live
    }
}

//! The store keeps images, layers and the root file systems of containers in one folder of this node.
//!
//! ```text
//! lock                      held by the process that has the store open
//! catalog.redb              which images, names, layers and containers there are
//! catalog.journal           records that are not in it yet
//! blobs/sha256/<digest>     manifests, configurations and packed layers
//! layers/<chain id>/diff    unpacked layers, never changed
//! containers/<id>/{upper,work}
//! partial/<digest>          downloads to be resumed
//! tmp/  trash/              on the way in, on the way out; emptied by the next open
//! ```
//!
//! An object becomes visible only when it is complete: files come first, then the record. It survives the death of
//! the process at once, and a crash of the machine soon ([`Store::flush`]).
//! Leftovers of a process that died are either resumed (partial), or have no record and are removed.

pub(crate) mod lease;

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
/// The list beside the layer's files; NULs separate the names.
pub(crate) const IMPLIED_DIRS_FILE: &str = "implied";

/// The images of a node; see the module text.
#[derive(Debug)]
pub struct Store {
    dir: PathBuf,
    pub(crate) content: ContentStore,
    pub(crate) catalog: Catalog,
    pub(crate) trash: Trash,
    pub(crate) limits: Limits,
    pub(crate) leases: Mutex<Leases>,
    pub(crate) reclaimer: OnceLock<Arc<dyn SpaceReclaimer>>,
    /// Held by a task over a whole download.
    downloads: Locks<tokio::sync::Mutex<()>>,
    /// Held by a thread while it unpacks. This is not tokio's lock, which panics when a thread of the runtime
    /// takes it.
    chains: Locks<Mutex<()>>,
    /// Held as long as the store lives.
    _lock: File,
}

/// Whoever makes room on the disk.
pub trait SpaceReclaimer: std::fmt::Debug + Send + Sync {
    /// A pull waits for this before it writes. [`Store::pending_bytes`] includes its bytes.
    fn reclaim(&self) -> BoxFuture<'static, ()>;
}

/// Locks by digest, which exist as long as somebody holds them.
#[derive(Debug, Default)]
pub struct Locks<L>(Mutex<HashMap<Digest, Weak<L>>>);

impl<L: Default> Locks<L> {
    /// The lock for a digest.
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
    /// Opens or creates the store in `dir`, with the default limits on archives.
    pub fn open(dir: impl AsRef<Path>) -> Result<Arc<Store>> {
        Store::open_with(dir, Limits::default())
    }

    /// Opens or creates the store in `dir`. Removes the unfinished work of an earlier process, and checks
    /// that everything in the catalog exists. Blocks on the disk.
    pub fn open_with(dir: impl AsRef<Path>, limits: Limits) -> Result<Arc<Store>> {
        let dir = dir.as_ref().to_path_buf();
        for name in ["layers", "containers", "tmp", "empty"] {
            let path = dir.join(name);
            fs::create_dir_all(&path).map_err(Error::io("create folder", &path))?;
        }
        // A user of the host must not run the set-user-id programs of images, or read their files
        // (CVE-2021-41091).
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o700))
            .map_err(Error::io("change mode of", &dir))?;
        // The topmost layer of mounted images. Their `/` has its attributes.
        set_plain_mode(&dir.join("empty"))?;
        let guard = take_lock(&dir)?;
        let trash = Trash::open(dir.join("trash"))?;
        discard_all(&trash, &dir.join("tmp"))?;
        let content = ContentStore::open(&dir)?;
        content.expire_partials(SystemTime::now() - PARTIAL_TTL)?;
        let catalog = Catalog::open(&dir.join("catalog.redb"))?;
        let (leases, reclaimer, downloads, chains) = Default::default();
        let store = Store {
            dir,
            content,
            catalog,
            trash,
            limits,
            leases,
            reclaimer,
            downloads,
            chains,
            _lock: guard,
        };
        store.check()?;
        // Layers and blobs of an interrupted pull are kept as long as its last part.
        store.gc_older_than(Some(SystemTime::now() - PARTIAL_TTL))?;
        Ok(Arc::new(store))
    }

    /// The store's folder.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The blobs.
    pub fn content(&self) -> &ContentStore {
        &self.content
    }

    /// The folder of an unpacked layer's files.
    pub(crate) fn layer_diff(&self, chain: &Digest) -> PathBuf {
        self.layer_dir(chain).join("diff")
    }

    pub(crate) fn layer_dir(&self, chain: &Digest) -> PathBuf {
        self.dir.join("layers").join(chain.hex())
    }

    pub(crate) fn container_dir(&self, id: &str) -> PathBuf {
        self.dir.join("containers").join(id)
    }

    /// A new temporary folder. The caller renames or discards it.
    pub(crate) fn tmp_dir(&self) -> Result<PathBuf> {
        let path = self.dir.join("tmp").join(random_name());
        fs::create_dir(&path).map_err(Error::io("create folder", &path))?;
        Ok(path)
    }

    /// Keeps the collector away until the lease is dropped.
    pub(crate) fn lease(self: &Arc<Self>) -> Lease {
        Lease::new(self, LeaseScope::All)
    }

    /// The same for work that claims what it relies on. Everything else may be evicted meanwhile.
    pub(crate) fn narrow_lease(self: &Arc<Self>) -> Lease {
        Lease::new(self, LeaseScope::Claimed)
    }

    /// The lock of one blob that is being fetched. The second caller finds what the first has fetched.
    pub(crate) fn download_lock(&self, blob: &Digest) -> Arc<tokio::sync::Mutex<()>> {
        self.downloads.get(blob)
    }

    /// The lock of one chain id. The second caller finds what the first has unpacked.
    pub(crate) fn chain_lock(&self, chain: &Digest) -> Arc<Mutex<()>> {
        self.chains.get(chain)
    }

    /// Compares the catalog with the disk, once at open.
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
                    tracing::error!(image = %id, what, "an image is damaged on disk and is dropped");
                    changes.extend(forget_image(state, ImageId::new(*id)));
                }
            }
            Ok::<_, Error>((changes, ()))
        })?;
        self.discard_unknown()?;
        self.restore_containers()
    }

    /// A power loss may destroy the new folders of a container whose record is durable. The container then
    /// gets empty ones, so that it can be started and removed like any other.
    fn restore_containers(&self) -> Result<()> {
        for id in self.catalog.read().containers.keys() {
            for name in ["upper", "work"] {
                let path = self.container_dir(id).join(name);
                if !path.is_dir() {
                    tracing::warn!(container = %id, name, "a container's folder was lost and is made anew");
                    fs::create_dir_all(&path).map_err(Error::io("create folder", &path))?;
                    set_plain_mode(&path)?;
                }
            }
        }
        Ok(())
    }

    /// Why an image can't be used any more, if that is so. A layer that lost its folder is unpacked again
    /// from its blob.
    fn damage(
        &self,
        state: &State,
        lost: &[Digest],
        id: &Digest,
        record: &ImageRecord,
    ) -> Option<&'static str> {
        let whole = |digest: &Digest, size: u64| self.content.size(digest).is_ok_and(|found| found == size);
        if !whole(id, record.config_size) {
            return Some("its configuration is missing or cut short");
        }
        if !whole(&record.manifest.digest, record.manifest.size) {
            return Some("its manifest is missing or cut short");
        }
        let usable = |(chain, layer): (Digest, &crate::catalog::LayerRef)| {
            (state.layers.contains_key(&chain) && !lost.contains(&chain))
                || whole(&layer.blob.digest, layer.blob.size)
        };
        let all = record.chain().into_iter().zip(&record.layers).all(usable);
        (!all).then_some("a layer is missing both packed and unpacked")
    }

    /// Folders without a record are leftovers of a process that died between making and recording, or between
    /// forgetting and removing.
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

    /// Removes layers and blobs that no image and no container needs. If work is in progress, this waits
    /// until it is done. Returns how many bytes of blobs were removed.
    pub fn gc(&self) -> Result<u64> {
        self.gc_older_than(None)
    }

    /// The same for what is older than a time.
    pub(crate) fn gc_older_than(&self, than: Option<SystemTime>) -> Result<u64> {
        let is_old =
            |stored: Option<SystemTime>| than.is_none_or(|than| stored.is_none_or(|time| time < than));
        let is_old_layer =
            |chain: &Digest| is_old(fs::metadata(self.layer_dir(chain)).and_then(|dir| dir.modified()).ok());
        let is_old_blob = |digest: &Digest| is_old(self.content.stat(digest).ok().map(|(_, stored)| stored));
        // Files go only when the disk has what was decided before. Otherwise a crash of the machine could take an image together
        // with the one that was made of it.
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
        // The lease lock is held to the end, so that no new work begins to rely on removed content.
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

    /// Removes the parts that interrupted downloads left for resumption. Does nothing while work is in
    /// progress, because that may be resuming them. Returns how many bytes were removed.
    pub(crate) fn discard_partials(&self) -> Result<u64> {
        let leases = self.leases.lock();
        if leases.are_held() {
            return Ok(0);
        }
        let freed = self.content.partials_size()?;
        self.content.expire_partials(SystemTime::now() + PARTIAL_TTL)?;
        Ok(freed)
    }

    /// Whether an existing image has this layer packed in this blob. Then it is already proven that they
    /// belong together.
    pub(crate) fn knows_pair(&self, layer: &LayerRef) -> bool {
        let same =
            |known: &LayerRef| known.blob.digest == layer.blob.digest && known.diff_id == layer.diff_id;
        self.catalog.read().images.values().any(|image| image.layers.iter().any(same))
    }

    /// Unpacks a layer and records it, unless it exists. `open` provides the packed bytes. The caller must
    /// hold the lock of the chain id. Blocks.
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
            // If only the last steps failed, the folder was already moved, and the next open removes it.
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
        fs::create_dir(&diff).map_err(Error::io("create folder", &diff))?;
        set_plain_mode(&diff)?;
        let layer = make(&diff)?;
        self.commit_layer(dir, chain, &layer)
    }

    /// Gives an unpacked folder its place in the chain, and records it loosely. The caller must hold the lock of
    /// the chain id.
    pub(crate) fn commit_layer(
        &self,
        dir: &Path,
        chain: &Digest,
        layer: &UnpackedLayer,
    ) -> Result<LayerRecord> {
        // The lowest layer (its chain id is its diff id) inherits nothing.
        if *chain != layer.diff_id {
            write_implied_dirs(dir, &layer.content.implied)?;
        }
        self.place_layer(dir, chain)?;
        let record = LayerRecord { diff_id: layer.diff_id, size: layer.content.bytes };
        let change = Change::PutLayer(*chain, record.clone());
        self.catalog.change_unsynced(FLUSH_DELAY, |_| Ok::<_, Error>((vec![change], ())))?;
        Ok(record)
    }

    /// Moves an unpacked folder to its place.
    pub(crate) fn place_layer(&self, dir: &Path, chain: &Digest) -> Result<()> {
        let target = self.layer_dir(chain);
        // A folder without a record is left over from a failed attempt.
        self.trash.discard(&target)?;
        fs::rename(dir, &target).map_err(Error::io("rename to", &target))
    }

    /// Unpacks a layer from a blob that is said to be its packed form. Blocks.
    pub(crate) fn unpack_blob(&self, chain: &Digest, blob: &Digest, diff_id: &Digest) -> Result<()> {
        if self.catalog.read().layers.contains_key(chain) {
            // The layer came otherwise, so the claim may be a lie.
            return self.check_diff_id(blob, diff_id);
        }
        self.layer_from_blob(chain, blob, diff_id).map(drop)
    }

    /// Unpacks a layer from its blob in the store, unless it exists. Blocks.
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

/// Stores the list of implied folders in the folder of a new layer.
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

/// Mode 755 whatever the umask, because a container sees it as the mode of its `/`.
pub(crate) fn set_plain_mode(path: &Path) -> Result<()> {
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).map_err(Error::io("change mode of", path))
}

/// The changes that remove an image and all its names.
pub(crate) fn forget_image(state: &State, image: ImageId) -> Vec<Change> {
    let tags =
        state.tags.iter().filter(|(_, id)| **id == image).map(|(name, _)| Change::RemoveTag(name.clone()));
    let pins = state.pins.iter().filter(|(_, pin)| pin.image == image);
    let pins = pins.map(|(name, _)| Change::RemovePin(name.clone()));
    let named = |name: &&Reference| state.main(name) == Some(image);
    let others = state.others.keys().filter(named).map(|name| Change::PutOthers(name.clone(), Vec::new()));
    tags.chain(pins).chain(others).chain([Change::RemoveImage(image.digest())]).collect()
}

/// What images and containers need.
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
            live.blobs.extend(record.statements.iter().flat_map(BTreeMap::values));
        }
        // The index that a name was pulled by.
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

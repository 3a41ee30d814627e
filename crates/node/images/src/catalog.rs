//! The catalog records which images, names and layers exist, and which containers use them.
//!
//! The state is kept in memory and written through to redb. Each change is an atomic batch of puts and
//! removals. A file is created before its record is added, and is deleted after its record is removed. As a
//! result, every record refers to an existing file, and a file without a record is garbage.
//!
//! Most changes are durable before they become visible. Records of newly written files are the exception.
//! Flushing those files can take seconds, so their records start out [`unsynced`].

mod disk;
mod flusher;
mod names;
mod record;
mod unsynced;

pub(crate) use names::lead;
pub(crate) use record::chain_of;
pub use record::{
    ContainerRecord, ImageRecord, LayerRecord, LayerRef, MountedImage, Origin, PinRecord, StepRecord,
};

use parking_lot::{RwLock, RwLockReadGuard};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use disk::Disk;
use flusher::Flusher;
use gantry_database::Database;
use gantry_model::digest::{Digest, ImageId};
use gantry_model::format::{FormatHeader, UnsupportedFormatError};
use gantry_model::reference::Reference;
use redb::{ReadableTable, TableDefinition};
use serde::de::DeserializeOwned;
use unsynced::{Document, is_container};

use crate::content::ContentError;

/// The only table, mapping `kind/key` to a JSON document.
const RECORDS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("records");
/// Record format version. A catalog with a higher version is rejected and left unmodified.
const FORMAT: u32 = 1;
const FORMAT_KEY: &str = "format";

/// An error reading or writing the catalog.
#[derive(Debug, thiserror::Error)]
pub enum CatalogError {
    /// The database failed.
    #[error("failed to {operation} the image catalog (images/catalog.redb)")]
    Database {
        /// The operation that failed.
        operation: &'static str,
        /// The underlying redb error.
        #[source]
        source: Box<redb::Error>,
    },
    /// A record could not be parsed or serialized.
    #[error("image catalog: record {key} is corrupt")]
    Record {
        /// Key of the record.
        key: String,
        /// The underlying JSON error.
        #[source]
        source: serde_json::Error,
    },
    /// Image files could not be flushed to disk.
    #[error("failed to flush new images to disk")]
    Sync(#[from] ContentError),
    /// The flusher thread could not be started.
    #[error("failed to start the image flusher thread")]
    Thread(#[source] std::io::Error),
    /// The journal could not be read or written.
    #[error("failed to read or write the image catalog's journal (images/catalog.journal)")]
    Journal(#[source] std::io::Error),
    /// The catalog was written by another version of Gantry.
    #[error("failed to read the image catalog")]
    Unsupported(#[source] UnsupportedFormatError),
}

type Result<T> = std::result::Result<T, CatalogError>;

impl From<redb::Error> for CatalogError {
    fn from(source: redb::Error) -> Self {
        CatalogError::Database { operation: "change", source: Box::new(source) }
    }
}

fn database<E: Into<redb::Error>>(operation: &'static str) -> impl FnOnce(E) -> CatalogError {
    move |source| CatalogError::Database { operation, source: Box::new(source.into()) }
}

/// The in-memory contents of the catalog.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// Images by ID.
    pub images: BTreeMap<Digest, ImageRecord>,
    /// The image that each `name:tag` reference resolves to when no platform is specified.
    pub tags: BTreeMap<Reference, ImageId>,
    /// The image that each `name@digest` reference resolves to when no platform is specified.
    pub pins: BTreeMap<Reference, PinRecord>,
    /// Additional platform variants of each reference, excluding its default image.
    pub others: BTreeMap<Reference, Vec<ImageId>>,
    /// Unpacked layers by chain ID.
    pub layers: BTreeMap<Digest, LayerRecord>,
    /// Root file systems by container.
    pub containers: BTreeMap<String, ContainerRecord>,
    /// Build step results by cache key.
    pub steps: BTreeMap<Digest, StepRecord>,
    /// Remote repositories known to contain each blob, for cross-repository mounts.
    pub sources: BTreeMap<Digest, Vec<String>>,
}

/// One change to the catalog.
#[derive(Clone, Debug)]
pub enum Change {
    /// Stores or replaces an image.
    PutImage(Digest, Box<ImageRecord>),
    /// Removes an image record.
    RemoveImage(Digest),
    /// Points a tag at an image.
    PutTag(Reference, ImageId),
    /// Removes a tag.
    RemoveTag(Reference),
    /// Points a digest reference at an image.
    PutPin(Reference, PinRecord),
    /// Removes a digest reference.
    RemovePin(Reference),
    /// Sets a reference's additional platform variants. An empty list removes the record.
    PutOthers(Reference, Vec<ImageId>),
    /// Records an unpacked layer.
    PutLayer(Digest, LayerRecord),
    /// Removes an unpacked layer's record.
    RemoveLayer(Digest),
    /// Records a container's root file system.
    PutContainer(String, ContainerRecord),
    /// Removes a container's record.
    RemoveContainer(String),
    /// Records a build step's result.
    PutStep(Digest, StepRecord),
    /// Removes a build step's result.
    RemoveStep(Digest),
    /// Records the remote repositories that contain a blob.
    PutSource(Digest, Vec<String>),
    /// Removes a blob's list of remote repositories.
    RemoveSource(Digest),
}

impl Change {
    fn key(&self) -> String {
        match self {
            Change::PutImage(id, _) | Change::RemoveImage(id) => image_key(id),
            Change::PutTag(name, _) | Change::RemoveTag(name) => format!("tag/{name}"),
            Change::PutPin(name, _) | Change::RemovePin(name) => format!("pin/{name}"),
            Change::PutOthers(name, _) => format!("others/{name}"),
            Change::PutLayer(chain, _) | Change::RemoveLayer(chain) => layer_key(chain),
            Change::PutContainer(id, _) | Change::RemoveContainer(id) => format!("container/{id}"),
            Change::PutStep(key, _) | Change::RemoveStep(key) => format!("step/{}", key.hex()),
            Change::PutSource(blob, _) | Change::RemoveSource(blob) => format!("source/{}", blob.hex()),
        }
    }

    /// Serializes the record to store, or returns `None` for a removal.
    fn document(&self) -> serde_json::Result<Option<Vec<u8>>> {
        match self {
            Change::PutImage(_, record) => serde_json::to_vec(record).map(Some),
            Change::PutTag(_, image) => serde_json::to_vec(image).map(Some),
            Change::PutPin(_, record) => serde_json::to_vec(record).map(Some),
            Change::PutOthers(_, images) if !images.is_empty() => serde_json::to_vec(images).map(Some),
            Change::PutLayer(_, record) => serde_json::to_vec(record).map(Some),
            Change::PutContainer(_, record) => serde_json::to_vec(record).map(Some),
            Change::PutStep(_, record) => serde_json::to_vec(record).map(Some),
            Change::PutSource(_, names) => serde_json::to_vec(names).map(Some),
            _ => Ok(None),
        }
    }

    fn apply(self, state: &mut State) {
        match self {
            Change::PutImage(id, record) => drop(state.images.insert(id, *record)),
            Change::RemoveImage(id) => drop(state.images.remove(&id)),
            Change::PutTag(name, image) => drop(state.tags.insert(name, image)),
            Change::RemoveTag(name) => drop(state.tags.remove(&name)),
            Change::PutPin(name, record) => drop(state.pins.insert(name, record)),
            Change::RemovePin(name) => drop(state.pins.remove(&name)),
            Change::PutOthers(name, images) if images.is_empty() => drop(state.others.remove(&name)),
            Change::PutOthers(name, images) => drop(state.others.insert(name, images)),
            Change::PutLayer(chain, record) => drop(state.layers.insert(chain, record)),
            Change::RemoveLayer(chain) => drop(state.layers.remove(&chain)),
            Change::PutContainer(id, record) => drop(state.containers.insert(id, record)),
            Change::RemoveContainer(id) => drop(state.containers.remove(&id)),
            Change::PutStep(key, record) => drop(state.steps.insert(key, record)),
            Change::RemoveStep(key) => drop(state.steps.remove(&key)),
            Change::PutSource(blob, names) => drop(state.sources.insert(blob, names)),
            Change::RemoveSource(blob) => drop(state.sources.remove(&blob)),
        }
    }
}

/// Flush delay that starts a background flush right away.
pub(crate) const FLUSH_IMMEDIATELY: Duration = Duration::ZERO;
/// Flush delay that lets many unsynced records share one flush.
pub(crate) const FLUSH_DELAY: Duration = Duration::from_secs(1);

/// The catalog of one store.
#[derive(Debug)]
pub struct Catalog {
    /// Declared first so that it is dropped before `disk`.
    flusher: Flusher,
    disk: Arc<Disk>,
    state: RwLock<State>,
    /// Signaled when an image or a digest reference is added or removed.
    pub(crate) changed: tokio::sync::watch::Sender<()>,
}

impl Catalog {
    /// Opens or creates the catalog at `path`.
    ///
    /// # Errors
    ///
    /// Fails if the database or journal cannot be opened or replayed, the format is too new, or the flusher
    /// thread cannot be started.
    pub fn open(path: &Path) -> Result<Catalog> {
        let disk = Arc::new(Disk::open(path)?);
        let state = RwLock::new(load(&disk.database)?);
        let settling = Arc::clone(&disk);
        let flusher = Flusher::start(move || settling.flush()).map_err(CatalogError::Thread)?;
        Ok(Catalog { flusher, disk, state, changed: Default::default() })
    }

    /// Locks the current state for reading.
    pub fn read(&self) -> RwLockReadGuard<'_, State> {
        // A panic cannot leave the state inconsistent: changes are applied only after all fallible steps.
        self.state.read()
    }

    /// Calls `decide` with the current state, then applies the returned changes atomically and durably.
    ///
    /// If the changes may depend on records that are not yet synced to disk, the changes must not reach the
    /// disk first. In that case, they are queued behind those records and flushed in the background.
    ///
    /// # Errors
    ///
    /// Returns the error from `decide`, or a [`CatalogError`] if the records cannot be written.
    pub fn change<T, E: From<CatalogError>>(
        &self,
        decide: impl FnOnce(&State) -> std::result::Result<(Vec<Change>, T), E>,
    ) -> std::result::Result<T, E> {
        self.decide(decide, |documents| {
            let loose = &self.disk.unsynced;
            let comes_after =
                |document: &Document| loose.has(&document.0) || !is_container(document) && loose.has_images();
            match documents.iter().any(comes_after) {
                true => self.add_unsynced(documents, FLUSH_IMMEDIATELY),
                false => self.disk.write(documents),
            }
        })
    }

    /// Applies changes like [`Catalog::change`], but does not wait for them to reach the disk. `within` is
    /// the maximum delay before a background flush starts.
    ///
    /// # Errors
    ///
    /// Returns the error from `decide`, or a [`CatalogError`] if neither the journal nor the database can be
    /// written.
    pub fn change_unsynced<T, E: From<CatalogError>>(
        &self,
        within: Duration,
        decide: impl FnOnce(&State) -> std::result::Result<(Vec<Change>, T), E>,
    ) -> std::result::Result<T, E> {
        self.decide(decide, |documents| self.add_unsynced(documents, within))
    }

    fn add_unsynced(&self, documents: &[Document], within: Duration) -> Result<()> {
        self.disk.add_unsynced(documents)?;
        self.flusher.schedule(within);
        Ok(())
    }

    fn decide<T, E: From<CatalogError>>(
        &self,
        decide: impl FnOnce(&State) -> std::result::Result<(Vec<Change>, T), E>,
        keep: impl FnOnce(&[Document]) -> Result<()>,
    ) -> std::result::Result<T, E> {
        // The state itself is locked for writing only at the very end, so readers never wait for the disk.
        let _writer = self.disk.lock();
        let (changes, result) = decide(&self.read())?;
        if changes.is_empty() {
            return Ok(result);
        }
        let documents = changes.iter().map(|change| {
            let key = change.key();
            match change.document() {
                Ok(text) => Ok((key, text)),
                Err(source) => Err(CatalogError::Record { key, source }),
            }
        });
        keep(&documents.collect::<Result<Vec<Document>>>()?)?;
        let mut state = self.state.write();
        use Change::{PutImage, PutPin, RemoveImage, RemovePin};
        if changes.iter().any(|it| matches!(it, PutImage(..) | RemoveImage(_) | PutPin(..) | RemovePin(_))) {
            self.changed.send_replace(());
        }
        changes.into_iter().for_each(|change| change.apply(&mut state));
        Ok(result)
    }

    /// Returns whether a host crash would lose this image or one of its layers.
    pub fn is_unsynced(&self, image: &ImageId, chain: &[Digest]) -> bool {
        let loose = &self.disk.unsynced;
        !loose.is_empty()
            && (loose.has(&image_key(&image.digest()))
                || chain.iter().any(|layer| loose.has(&layer_key(layer))))
    }

    /// Returns whether an image committed from this container might not be on disk yet. The check is
    /// conservative and matches every unsynced image whose parent is the container's image.
    pub fn has_unsynced_child(&self, container: &str) -> bool {
        let loose = &self.disk.unsynced;
        if loose.is_empty() {
            return false;
        }
        let state = self.read();
        let Some(container) = state.containers.get(container) else { return false };
        let is_child = |record: &ImageRecord| record.parent == Some(container.image);
        state.images.iter().any(|(id, record)| is_child(record) && loose.has(&image_key(id)))
    }

    /// Returns whether all images, names and layers are durable.
    pub fn has_synced_images(&self) -> bool {
        !self.disk.unsynced.has_images()
    }

    /// Blocks until all unsynced records and their files are durable.
    ///
    /// # Errors
    ///
    /// Fails if the files cannot be synced, or the database or journal cannot be written.
    pub fn flush(&self) -> Result<()> {
        self.disk.flush()
    }

    /// Starts a background flush immediately.
    pub fn flush_soon(&self) {
        self.flusher.schedule(FLUSH_IMMEDIATELY);
    }
}

/// If the database is new, writes the format version. If the database already has a format version, fails
/// when that version is newer than this release supports.
fn prepare(db: &Database) -> Result<()> {
    db.write(|transaction| {
        let mut table = transaction.open_table(RECORDS).map_err(database("open"))?;
        let found = table.get(FORMAT_KEY).map_err(database("read"))?.map(|v| v.value().to_vec());
        match found {
            Some(text) => FormatHeader { format: parse(FORMAT_KEY, &text)? }
                .check(FORMAT)
                .map_err(CatalogError::Unsupported),
            None => {
                let text = FORMAT.to_string();
                table.insert(FORMAT_KEY, text.as_bytes()).map_err(database("write"))?;
                Ok(())
            }
        }
    })
}

fn image_key(image: &Digest) -> String {
    format!("image/{}", image.hex())
}

fn layer_key(chain: &Digest) -> String {
    format!("layer/{}", chain.hex())
}

fn parse<T: DeserializeOwned>(key: &str, text: &[u8]) -> Result<T> {
    serde_json::from_slice(text).map_err(|source| CatalogError::Record { key: key.to_owned(), source })
}

fn load(db: &Database) -> Result<State> {
    db.read(|transaction| {
        let table = transaction.open_table(RECORDS).map_err(database("read"))?;
        let mut state = State::default();
        for record in table.iter().map_err(database("read"))? {
            let (key, value) = record.map_err(database("read"))?;
            // One damaged record must not make the other images unusable.
            if let Err(error) = load_record(&mut state, key.value(), value.value()) {
                tracing::error!(%error, "skipping a corrupt image catalog record");
            }
        }
        Ok(state)
    })
}

fn load_record(state: &mut State, key: &str, value: &[u8]) -> Result<()> {
    let Some((kind, name)) = key.split_once('/') else { return Ok(()) };
    let digest = Digest::parse_hex(name);
    let reference = || Reference::parse(name).ok();
    match (kind, digest) {
        ("image", Some(id)) => drop(state.images.insert(id, parse(key, value)?)),
        ("layer", Some(chain)) => drop(state.layers.insert(chain, parse(key, value)?)),
        ("step", Some(step)) => drop(state.steps.insert(step, parse(key, value)?)),
        ("source", Some(blob)) => drop(state.sources.insert(blob, parse(key, value)?)),
        ("container", _) => drop(state.containers.insert(name.to_owned(), parse(key, value)?)),
        ("tag", _) => {
            if let Some(name) = reference() {
                state.tags.insert(name, parse(key, value)?);
            }
        }
        ("others", _) => {
            if let Some(name) = reference() {
                state.others.insert(name, parse(key, value)?);
            }
        }
        ("pin", _) => {
            if let Some(name) = reference() {
                state.pins.insert(name, parse(key, value)?);
            }
        }
        _ => tracing::warn!(key, "the image catalog has a record of unknown kind"),
    }
    Ok(())
}

/// Returns the changes that record `repository` as a source of `blobs`.
pub(crate) fn source_changes(state: &State, blobs: &[Digest], repository: &str) -> Vec<Change> {
    let mut changes = Vec::new();
    for blob in blobs {
        let mut known = state.sources.get(blob).cloned().unwrap_or_default();
        if !known.iter().any(|name| name == repository) {
            // Newest first. A few are enough to find one to mount from.
            known.insert(0, repository.to_owned());
            known.truncate(8);
            changes.push(Change::PutSource(*blob, known));
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oci::Descriptor;
    use jiff::Timestamp;

    /// Returns one record of each kind.
    fn records() -> Vec<Change> {
        let digest = |text: &str| Digest::from_content(text.as_bytes());
        let image = ImageId::new(digest("config"));
        let blob = Descriptor::new("application/vnd.oci.image.layer.v1.tar+gzip", digest("blob"), 4);
        let record = ImageRecord {
            manifest: Descriptor::new("application/vnd.oci.image.manifest.v1+json", digest("manifest"), 8),
            config_size: 6,
            layers: vec![LayerRef { blob, diff_id: digest("tar") }],
            stored: Timestamp::UNIX_EPOCH,
            tagged: Some(Timestamp::UNIX_EPOCH),
            parent: Some(image),
            statements: None,
            remote: Default::default(),
            is_kubelets: false,
            origins: Default::default(),
            private_to: None,
            fetched_as: None,
        };
        let name = |text: &str| text.parse::<Reference>().expect("a name");
        let pin = name("app").with_digest(digest("manifest"));
        let mounted = vec![MountedImage { image, chain: vec![digest("tar")] }];
        vec![
            Change::PutImage(digest("config"), Box::new(record)),
            Change::PutTag(name("app:1"), image),
            Change::PutPin(pin, PinRecord { image }),
            Change::PutLayer(digest("tar"), LayerRecord { diff_id: digest("tar"), size: 3 }),
            Change::PutContainer("c1".into(), ContainerRecord { image, chain: vec![digest("tar")], mounted }),
            Change::PutSource(digest("blob"), vec!["docker.io/library/app".into()]),
        ]
    }

    #[test]
    fn the_catalog_of_this_release_is_read_and_one_of_a_newer_program_refused() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("catalog.redb");
        let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/release/catalog.redb.zst");
        let packed = std::fs::read(fixture).expect("the fixture");
        std::fs::write(&file, zstd::decode_all(packed.as_slice()).expect("unpacked")).expect("written");
        let mut expected = State::default();
        records().into_iter().for_each(|change| change.apply(&mut expected));
        let catalog = Catalog::open(&file).expect("read");
        assert_eq!(format!("{:?}", *catalog.read()), format!("{expected:?}"));
        let newer = |transaction: &redb::WriteTransaction| -> Result<()> {
            let mut table = transaction.open_table(RECORDS).map_err(database("open"))?;
            table.insert(FORMAT_KEY, b"2".as_slice()).map_err(database("write")).map(drop)
        };
        catalog.disk.database.write(newer).expect("written");
        drop(catalog);
        assert!(matches!(
            Catalog::open(&file),
            Err(CatalogError::Unsupported(UnsupportedFormatError { found: 2, .. }))
        ));
    }
}

//! The records that survive a restart of the engine, and the database for them.
//!
//! Records are JSON documents in one redb file. A writer thread takes all pending records and commits them in
//! one transaction, so that many containers share one fsync. Creations, removals, renames, updates and the
//! user's stops are durable before the caller gets an answer. Starts, ends and health are written soon
//! afterwards; until then, the monitors' folders have the correct state.

mod format;

use crate::error::{Error, Result, io};
use crate::view::{Confinement, StateView};
use format::FormatError;
use gantry_database::Database;
use gantry_model::container::{BoundAddress, ContainerMount, Port, Spec};
use gantry_model::digest::ImageId;
use gantry_model::endpoint::Memberships;
use gantry_model::id::{ContainerId, NetworkId, SandboxId};
use jiff::Timestamp;
use parking_lot::Mutex;
use redb::{ReadableTable, TableDefinition};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Version of the documents. Older ones are converted when they are read, and newer ones are refused.
pub(crate) const FORMAT: u32 = 3;

/// The record of a container.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Record {
    pub format: u32,
    pub id: ContainerId,
    pub name: String,
    /// Whether the engine has made the name up.
    #[serde(default)]
    pub is_unnamed: bool,
    pub created: Timestamp,
    /// `None` for a transient process.
    #[serde(with = "gantry_model::empty_as_none")]
    pub image_id: Option<ImageId>,
    pub platform: String,
    pub spec: Spec,
    /// Its networks, by name.
    pub networks: Memberships,
    /// Published ports while it runs.
    #[serde(default)]
    pub ports: BTreeMap<Port, Vec<BoundAddress>>,
    #[serde(default)]
    pub sandbox_key: PathBuf,
    pub mounts: Vec<ContainerMount>,
    pub rootfs: Rootfs,
    pub log: LogChoice,
    pub state: StateView,
    #[serde(default)]
    pub restart_count: u32,
    /// Whether the user stopped or killed it. Then `unless-stopped` does not start it again.
    #[serde(default)]
    pub stopped_by_user: bool,
    #[serde(default)]
    pub has_run: bool,
    /// Why it must never start again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_refusal: Option<String>,
    /// Files in memory: the path inside, and the path on the host.
    #[serde(default)]
    pub files: Vec<(String, PathBuf)>,
    /// Its last addresses in each network, by network id.
    #[serde(default, deserialize_with = "lists")]
    pub addresses: BTreeMap<NetworkId, Vec<IpAddr>>,
    #[serde(default, skip_serializing_if = "Confinement::is_none")]
    pub confinement: Confinement,
    /// What its root is on the host, if it has ids of its own. They are chosen at its first start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub private_root: Option<u32>,
}

impl Record {
    /// The record of a new container. The caller fills in the other fields.
    pub fn new(id: ContainerId, name: String, spec: Spec) -> Self {
        Self {
            format: FORMAT,
            id,
            name,
            is_unnamed: false,
            created: Timestamp::now(),
            image_id: None,
            platform: "linux".to_owned(),
            spec,
            networks: BTreeMap::new(),
            ports: BTreeMap::new(),
            sandbox_key: PathBuf::new(),
            mounts: Vec::new(),
            rootfs: Rootfs::default(),
            log: LogChoice::None,
            state: StateView::default(),
            restart_count: 0,
            stopped_by_user: false,
            has_run: false,
            start_refusal: None,
            files: Vec::new(),
            addresses: BTreeMap::new(),
            confinement: Confinement::default(),
            private_root: None,
        }
    }

    /// The id of its image as text, for lookups and logs; empty for a transient process.
    pub fn image_reference(&self) -> String {
        self.image_id.map(|id| id.to_string()).unwrap_or_default()
    }

    /// The id of its sandbox, if it has one.
    pub fn sandbox_id(&self) -> SandboxId {
        self.spec
            .shared_sandbox
            .as_ref()
            .map_or_else(|| SandboxId::from(&self.id), |shared| shared.id.clone())
    }

    /// Whether it is a transient process, which is a builder's step. Only those have no name.
    pub fn is_transient(&self) -> bool {
        self.name.is_empty()
    }

    /// The host name inside: the requested one, or the short id.
    pub fn hostname(&self) -> String {
        if self.spec.hostname.is_empty() { self.id.short().to_owned() } else { self.spec.hostname.clone() }
    }
}

/// Reads lists of addresses. In older records, there is a single address instead of each list.
fn lists<'de, D: Deserializer<'de>>(
    source: D,
) -> std::result::Result<BTreeMap<NetworkId, Vec<IpAddr>>, D::Error> {
    #[derive(Deserialize)]
    #[serde(transparent)]
    struct List(#[serde(with = "gantry_model::one_or_many")] Vec<IpAddr>);
    let lists: BTreeMap<NetworkId, List> = Deserialize::deserialize(source)?;
    Ok(lists.into_iter().map(|(network, list)| (network, list.0)).collect())
}

/// The layers of a container's file system.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Rootfs {
    /// Read-only layers, topmost first.
    pub lower: Vec<PathBuf>,
    /// The writable layer.
    pub upper: PathBuf,
    /// The work folder for overlayfs, beside the writable layer.
    pub work: PathBuf,
}

/// Where a container's output goes.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LogChoice {
    /// It is discarded.
    None,
    /// Docker's json-file format, with rotation.
    JsonFile {
        max_size: u64,
        max_file: u32,
        /// Never for a container of an older version, whose monitor does not rotate compressed files.
        #[serde(default)]
        compress: bool,
    },
}

/// The record of a volume.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct VolumeRecord {
    pub name: String,
    #[serde(default = "local")]
    pub driver: String,
    pub created: Timestamp,
    pub labels: BTreeMap<String, String>,
    pub options: BTreeMap<String, String>,
    pub anonymous: bool,
    /// The container for which it was created, and with which it is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<ContainerId>,
    /// When its last container let go of it, if it was created for a container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub released: Option<Timestamp>,
    /// Whether its plug-in has the same volumes on all nodes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_global: bool,
}

impl VolumeRecord {
    /// The record of a volume of which nothing else is known.
    pub fn bare(name: String, driver: String, created: Timestamp) -> Self {
        let (labels, options, anonymous, owner, released, is_global) = Default::default();
        Self { name, driver, created, labels, options, anonymous, owner, released, is_global }
    }
}

/// In older records, `local` was the only driver.
fn local() -> String {
    "local".to_owned()
}

/// The record of a standalone sandbox.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SandboxRecord {
    pub id: SandboxId,
    pub name: String,
    pub created: Timestamp,
}

/// A table of the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Table {
    Containers,
    Volumes,
    Sandboxes,
}

/// Cache size of the database in bytes. Everything is read once, and after that only written.
const CACHE_SIZE: usize = 1 << 20;

const CONTAINERS: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("containers");
const VOLUMES: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("volumes");
const SANDBOXES: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("sandboxes");

impl Table {
    fn definition(self) -> TableDefinition<'static, &'static str, &'static [u8]> {
        match self {
            Self::Containers => CONTAINERS,
            Self::Volumes => VOLUMES,
            Self::Sandboxes => SANDBOXES,
        }
    }
}

/// The result of a transaction, which all changes in it share.
type CommitResult = std::result::Result<(), Arc<redb::Error>>;

struct Change {
    table: Table,
    key: String,
    /// `None` removes the record.
    value: Option<Vec<u8>>,
    mode: CommitMode,
    done: oneshot::Sender<CommitResult>,
}

/// When a change is committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommitMode {
    /// At once.
    Now,
    /// With the next change that can't wait, or after [`LINGER`].
    WithNext,
}

/// The whole run of a short program and its removal fit into this time, so they share one commit.
const LINGER: Duration = Duration::from_millis(10);

/// The database of one engine.
#[derive(Debug)]
pub(crate) struct Records {
    queue: Mutex<Option<mpsc::Sender<Change>>>,
    writer: Mutex<Option<std::thread::JoinHandle<()>>>,
}

/// All records that were read.
#[derive(Debug, Default)]
pub(crate) struct LoadedRecords {
    pub containers: Vec<Record>,
    pub volumes: HashMap<String, VolumeRecord>,
    pub sandboxes: Vec<SandboxRecord>,
    /// Keys of unreadable records. Objects that belong to them must not be removed.
    pub unreadable: BTreeSet<String>,
}

impl Records {
    /// Opens the database, and reads all records.
    pub fn open(path: &Path) -> Result<(Records, LoadedRecords)> {
        let failed = |operation: &'static str| {
            move |error: redb::Error| Error::Records { operation, source: Box::new(error) }
        };
        let database = Database::open(path, CACHE_SIZE).map_err(failed("open"))?;
        prepare(&database).map_err(failed("prepare"))?;
        let mut unreadable = BTreeSet::new();
        let containers = load(&database, Table::Containers, &mut unreadable, format::container)?;
        let volumes: Vec<VolumeRecord> = load(&database, Table::Volumes, &mut unreadable, plain)?;
        let sandboxes = load(&database, Table::Sandboxes, &mut unreadable, plain)?;
        let volumes = volumes.into_iter().map(|volume| (volume.name.clone(), volume)).collect();
        let kept = LoadedRecords { containers, volumes, sandboxes, unreadable };
        let (queue, changes) = mpsc::channel();
        let writer = std::thread::Builder::new()
            .name("records".to_owned())
            .spawn(move || write_all(&database, &changes))
            .map_err(io("start the writer of", path))?;
        Ok((Records { queue: Mutex::new(Some(queue)), writer: Mutex::new(Some(writer)) }, kept))
    }

    fn send(&self, change: Change) {
        if let Some(queue) = self.queue.lock().as_ref() {
            let _ = queue.send(change);
        }
    }

    /// Writes a document. The future resolves when it is on disk. Dropping the future does not cancel the
    /// write.
    pub fn put<T: Serialize>(
        &self,
        table: Table,
        key: &str,
        document: &T,
    ) -> impl Future<Output = Result<()>> + Send + use<T> {
        self.put_with(CommitMode::Now, table, key, document)
    }

    /// The same for a document that may wait for others.
    pub fn put_with<T: Serialize>(
        &self,
        mode: CommitMode,
        table: Table,
        key: &str,
        document: &T,
    ) -> impl Future<Output = Result<()>> + Send + use<T> {
        let value = serde_json::to_vec(document)
            .map_err(|source| Error::Document { operation: format!("write the record of {key}"), source });
        let (done, ended) = oneshot::channel();
        let queued = value.map(|value| {
            self.send(Change { table, key: key.to_owned(), value: Some(value), mode, done });
        });
        async move {
            queued?;
            committed(ended).await
        }
    }

    /// Removes a document. The future resolves when that is on disk.
    pub fn remove(&self, table: Table, key: &str) -> impl Future<Output = Result<()>> + Send + use<> {
        let (done, ended) = oneshot::channel();
        self.send(Change { table, key: key.to_owned(), value: None, mode: CommitMode::Now, done });
        committed(ended)
    }

    /// Writes all pending records, and closes the database.
    pub fn close(&self) {
        drop(self.queue.lock().take());
        if let Some(writer) = self.writer.lock().take() {
            let _ = writer.join();
        }
    }
}

impl Drop for Records {
    fn drop(&mut self) {
        self.close();
    }
}

async fn committed(ended: oneshot::Receiver<CommitResult>) -> Result<()> {
    match ended.await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(reason)) => Err(Error::Records {
            operation: "write",
            source: Box::new(redb::Error::Io(std::io::Error::other(reason))),
        }),
        Err(_) => Err(Error::Cancelled("the engine's records")),
    }
}

fn prepare(database: &Database) -> std::result::Result<(), redb::Error> {
    database.write(|transaction| {
        transaction.open_table(CONTAINERS)?;
        transaction.open_table(VOLUMES)?;
        transaction.open_table(SANDBOXES)?;
        Ok(())
    })
}

/// Reads a document that has only ever had one format.
fn plain<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> std::result::Result<T, FormatError> {
    Ok(serde_json::from_slice(bytes)?)
}

fn load<T>(
    database: &Database,
    table: Table,
    unreadable: &mut BTreeSet<String>,
    read: impl Fn(&[u8]) -> std::result::Result<T, FormatError>,
) -> Result<Vec<T>> {
    let rows = database.read(|transaction| {
        let table = transaction.open_table(table.definition())?;
        let mut all = Vec::new();
        for row in table.iter()? {
            let (key, value) = row?;
            all.push((key.value().to_owned(), value.value().to_vec()));
        }
        Ok(all)
    });
    let rows =
        rows.map_err(|source: redb::Error| Error::Records { operation: "read", source: Box::new(source) })?;
    let mut documents = Vec::with_capacity(rows.len());
    for (key, bytes) in rows {
        match read(&bytes) {
            Ok(document) => documents.push(document),
            // Continuing would hide containers that a newer engine has created.
            Err(FormatError::Newer(source)) => {
                return Err(Error::NewerRecord { id: key, source });
            }
            // One unreadable record must not stop the whole node. It stays in the file.
            Err(error) => {
                let error = crate::error::whole(&error);
                tracing::error!(key, error, "skip a record that cannot be read");
                unreadable.insert(key);
            }
        }
    }
    Ok(documents)
}

/// Commits all pending changes in one transaction, and repeats this until the queue is closed.
fn write_all(database: &Database, changes: &mpsc::Receiver<Change>) {
    while let Ok(first) = changes.recv() {
        let batch = gather(first, changes, LINGER);
        let outcome = commit(database, &batch).map_err(Arc::new);
        if let Err(error) = &outcome {
            tracing::error!(%error, "write the engine's records");
        }
        for change in batch {
            let _ = change.done.send(outcome.clone());
        }
    }
}

/// The changes of one commit.
fn gather(first: Change, changes: &mpsc::Receiver<Change>, linger: Duration) -> Vec<Change> {
    let (mut batch, until) = (vec![first], Instant::now() + linger);
    while batch.last().is_some_and(|last| last.mode == CommitMode::WithNext)
        && let Some(left) = until.checked_duration_since(Instant::now())
        && let Ok(next) = changes.recv_timeout(left)
    {
        batch.push(next);
    }
    batch.extend(changes.try_iter());
    batch
}

fn commit(database: &Database, batch: &[Change]) -> std::result::Result<(), redb::Error> {
    database.write(|transaction| {
        for change in batch {
            let mut table = transaction.open_table(change.table.definition())?;
            match &change.value {
                Some(value) => drop(table.insert(change.key.as_str(), value.as_slice())?),
                None => drop(table.remove(change.key.as_str())?),
            }
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_without_haste_waits_for_the_next_one_but_not_for_ever() {
        let change = |mode| {
            let done = oneshot::channel().0;
            Change { table: Table::Containers, key: String::new(), value: None, mode, done }
        };
        let (queue, changes) = mpsc::sync_channel(0);
        let hour = Duration::from_secs(3600);
        assert_eq!(gather(change(CommitMode::Now), &changes, hour).len(), 1);
        assert_eq!(gather(change(CommitMode::WithNext), &changes, LINGER).len(), 1);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                [CommitMode::WithNext, CommitMode::Now].map(|mode| queue.send(change(mode)).is_ok())
            });
            assert_eq!(gather(change(CommitMode::WithNext), &changes, hour).len(), 3);
        });
    }

    #[tokio::test]
    async fn what_was_written_is_there_after_opening_again() {
        let dir = std::env::temp_dir().join(format!("gty-{}-records", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let path = dir.join("engine.redb");
        let volume = |name: &str| VolumeRecord::bare(name.to_owned(), local(), Timestamp::UNIX_EPOCH);
        {
            let (records, kept) = Records::open(&path).unwrap();
            assert!(kept.volumes.is_empty());
            let all =
                (0..50).map(|n| records.put(Table::Volumes, &format!("v{n}"), &volume(&format!("v{n}"))));
            for written in all.collect::<Vec<_>>() {
                written.await.unwrap();
            }
            records.remove(Table::Volumes, "v7").await.unwrap();
        }
        let (_records, kept) = Records::open(&path).unwrap();
        assert_eq!(kept.volumes.len(), 49);
        assert!(!kept.volumes.contains_key("v7"));
        std::fs::remove_dir_all(&dir).unwrap();
    }
}

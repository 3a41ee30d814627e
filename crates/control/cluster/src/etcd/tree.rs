//! The etcd key layout of one generation.
//!
//! ```text
//! PREFIX/NAME/                     NAME is the store key fingerprint, so clusters can share a prefix
//!   heads/GENERATION               log position of the latest record
//!   GENERATION/snapshot            encrypted replica
//!   GENERATION/parts/INDEX/…       chunks of a snapshot or record too large for one request
//!   GENERATION/live/log/INDEX      encrypted records since the snapshot, keyed by last entry index
//!   GENERATION/live/notes/…        markers watched by all managers (`Marker`)
//! ```
//!
//! One key per object would not work: a transaction is limited to 128 operations, and one plan can place
//! 10,000 tasks.

use super::Access;
use super::client::{Client, TxnOutcome, absent, delete, end_of, get, holds, leased, put, range};
use super::proto::KeyValue;
use super::replica::{LogPosition, Record, Replica, Snapshot};
use crate::backend::key::StoreKey;
use crate::backend::{Seed, blocking};
use crate::error::{Error, ErrorKind, Result};
use crate::identity::random;
use gantry_model::id::NodeId;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Maximum value size. etcd's default request limit is 1.5 MiB.
const MAX_VALUE_BYTES: usize = 512 << 10;
/// Maximum number of values per range response.
const PAGE_SIZE: i64 = 64;
/// First byte of an etcd value whose data is stored in separate chunks. A value that holds its encrypted data
/// directly never starts with this byte.
const CHUNKED_TAG: u8 = b'@';
const SNAPSHOT: &str = "snapshot";
const LIVE: &str = "live/";
const LOG: &str = "live/log/";
const MARKERS: &str = "live/notes/";

/// Small etcd keys that managers use for coordination. All markers except `Saved` and `Successor` expire with
/// the lease of the manager that wrote them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Marker {
    /// Holds the leader's ID.
    Leader,
    /// Indicates that a manager has newer state than etcd. The value is that manager's ID. While this marker
    /// exists, all writes are blocked.
    Halt,
    /// Indicates that the given manager is running.
    Present(NodeId),
    /// Holds the [`SnapshotInfo`] as JSON.
    Saved,
    /// Indicates that a repair or restore has replaced this store generation. The value is the new
    /// generation's number. This marker blocks all further writes to the old generation.
    Successor,
}

/// Metadata of the current snapshot.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct SnapshotInfo {
    /// Index of the last entry in the snapshot.
    pub index: u64,
    /// Snapshot size in bytes.
    pub size: usize,
}

/// A parsed key under `live/`.
pub enum LiveKey {
    /// The key of the log record whose last entry has this index.
    Record(u64),
    /// A coordination marker.
    Marker(Marker),
}

/// A generation's log head and markers at one revision.
pub struct Overview {
    /// etcd revision of the read.
    pub revision: i64,
    /// The end of the log.
    pub head: LogPosition,
    /// All markers and their etcd entries.
    pub markers: Vec<(Marker, KeyValue)>,
}

impl Overview {
    /// Returns whether a repair or restore has superseded this generation.
    pub fn is_superseded(&self) -> bool {
        self.markers.iter().any(|(note, _)| *note == Marker::Successor)
    }

    /// Returns the ID of an arbitrary running manager, or `None` if no manager is running.
    pub fn present(&self) -> Option<&NodeId> {
        self.markers.iter().find_map(|(note, _)| if let Marker::Present(id) = note { Some(id) } else { None })
    }
}

/// A handle to the etcd keys of one store generation. Clones share the connection.
#[derive(Clone)]
pub struct Tree {
    /// The etcd client.
    pub client: Client,
    /// Key that encrypts the stored values.
    pub key: StoreKey,
    generation: u64,
    /// The cluster's key prefix, `PREFIX/NAME/`.
    cluster: String,
}

fn number(index: u64) -> String {
    format!("{index:020}")
}

fn text_of(mark: LogPosition) -> String {
    format!("{} {}", mark.index, mark.stamp)
}

fn mark_of(head: &KeyValue) -> Option<LogPosition> {
    let (index, stamp) = str::from_utf8(&head.value).ok()?.split_once(' ')?;
    Some(LogPosition { index: index.parse().ok()?, stamp: stamp.parse().ok()? })
}

/// Generates a random record stamp.
pub fn stamp() -> Result<u64> {
    random().map(u64::from_le_bytes).map_err(|e| Error::from_cause("generate a record stamp", &e))
}

impl Tree {
    /// Creates a handle to a generation without contacting etcd.
    pub fn new(access: &Access, generation: u64) -> Result<Self> {
        let client = Client::new(&access.spec)?;
        let cluster = format!("{}/{}/", client.prefix(), access.key.name());
        Ok(Self { client, key: access.key.clone(), generation, cluster })
    }

    /// Finds the latest store generation that has ever had a leader. This rule skips the leftovers of an
    /// interrupted store move, because no leader was elected in such a generation.
    pub async fn newest(access: &Access) -> Result<Option<Self>> {
        let tree = Self::new(access, 0)?;
        let heads = format!("{}heads/", tree.cluster);
        let found = tree.client.run(vec![range(&heads, &end_of(&heads), 0, 0)]).await?.found;
        let used = |head: &KeyValue| {
            let generation = head.key.strip_prefix(&heads)?.parse().ok()?;
            (mark_of(head)?.index > generation).then_some(generation)
        };
        let newest = found.iter().filter_map(used).max();
        Ok(newest.map(|generation| Self { generation, ..tree }))
    }

    /// Returns the full key for `name` in this generation.
    pub fn path(&self, name: &str) -> String {
        format!("{}{}/{name}", self.cluster, self.generation)
    }

    fn head(&self) -> String {
        format!("{}heads/{}", self.cluster, self.generation)
    }

    /// Returns the key prefix that managers watch.
    pub fn live(&self) -> String {
        self.path(LIVE)
    }

    /// Returns a marker's key.
    pub fn marker(&self, note: &Marker) -> String {
        self.path(&match note {
            Marker::Leader => format!("{MARKERS}leader"),
            Marker::Halt => format!("{MARKERS}halt"),
            Marker::Saved => format!("{MARKERS}saved"),
            Marker::Successor => format!("{MARKERS}successor"),
            Marker::Present(id) => format!("{MARKERS}present/{id}"),
        })
    }

    /// Parses a key. Returns `None` for unknown keys, such as those written by newer releases.
    pub fn classify(&self, key: &str) -> Option<LiveKey> {
        let name = key.strip_prefix(&self.path(""))?;
        if let Some(index) = name.strip_prefix(LOG) {
            return index.parse().ok().map(LiveKey::Record);
        }
        Some(LiveKey::Marker(match name.strip_prefix(MARKERS)? {
            "leader" => Marker::Leader,
            "halt" => Marker::Halt,
            "saved" => Marker::Saved,
            "successor" => Marker::Successor,
            other => Marker::Present(NodeId::parse(other.strip_prefix("present/")?).ok()?),
        }))
    }

    /// Returns the name from which a value's encryption subkey is derived.
    fn sealed_as(&self, name: &str) -> String {
        format!("{}/{name}", self.generation)
    }

    /// Verifies write access using a short-lived leased key.
    pub async fn check(&self) -> Result<()> {
        let lease = self.client.grant(Duration::from_secs(5)).await?;
        self.client.run(vec![put(&format!("{}checks/{lease}", self.cluster), "", lease)]).await?;
        self.client.revoke(lease).await
    }

    /// Writes the generation's initial snapshot and head.
    pub async fn initialize(&self, seed: &Seed) -> Result<()> {
        let replica = Replica::first(seed);
        let mut ops = self.stage_snapshot(&replica).await?;
        ops.push(put(&self.head(), text_of(replica.mark), 0));
        // If the head exists, an earlier attempt of this request already succeeded.
        self.client.txn(vec![absent(&self.head())], ops, Vec::new()).await.map(drop)
    }

    /// Marks this store generation as superseded so that no leader can write to it. Does nothing if the
    /// generation has been deleted.
    pub async fn supersede(&self, by: u64) -> Result<()> {
        let note = put(&self.marker(&Marker::Successor), by.to_string(), 0);
        self.client.txn(vec![absent(&self.head())], Vec::new(), vec![note]).await.map(drop)
    }

    /// Deletes the generation.
    pub async fn remove(&self) -> Result<()> {
        let all = self.path("");
        self.client.run(vec![delete(&self.head(), ""), delete(&all, &end_of(&all))]).await.map(drop)
    }

    /// Reads the log head and the markers.
    pub async fn overview(&self) -> Result<Overview> {
        let notes = self.path(MARKERS);
        let TxnOutcome { revision, found, .. } =
            self.client.run(vec![get(&self.head()), range(&notes, &end_of(&notes), 0, 0)]).await?;
        let head =
            found.first().filter(|first| first.key == self.head()).and_then(mark_of).ok_or_else(|| {
                Error::precondition(format!("etcd has lost the swarm state: key {} not found", self.head()))
            })?;
        let note = |found: KeyValue| match self.classify(&found.key)? {
            LiveKey::Marker(note) => Some((note, found)),
            LiveKey::Record(_) => None,
        };
        Ok(Overview { revision, head, markers: found.into_iter().filter_map(note).collect() })
    }

    /// Reads the newest state.
    pub async fn load(&self) -> Result<Replica> {
        self.load_at(&self.overview().await?).await
    }

    /// Reads the state at a revision.
    pub async fn load_at(&self, overview: &Overview) -> Result<Replica> {
        let found = self.client.run(vec![range(&self.path(SNAPSHOT), "", 0, overview.revision)]).await?.found;
        let value = found.into_iter().next().ok_or_else(|| self.missing(SNAPSHOT))?.value;
        let (sealed, key, name) =
            (self.whole(value, overview.revision).await?, self.key.clone(), self.sealed_as(SNAPSHOT));
        let snapshot: Snapshot = blocking(move || key.unseal(&name, &sealed)).await?;
        self.catch_up(snapshot.into(), overview).await
    }

    /// Applies the records that `replica` is missing, up to the head in `overview`.
    pub async fn catch_up(&self, mut replica: Replica, overview: &Overview) -> Result<Replica> {
        let end = end_of(&self.path(LOG));
        while replica.mark != overview.head {
            let next = format!("{LOG}{}", number(replica.mark.index + 1));
            let page =
                self.client.run(vec![range(&self.path(&next), &end, PAGE_SIZE, overview.revision)]).await?;
            if page.found.is_empty() {
                return Err(self.missing(&next));
            }
            for found in page.found {
                replica.follow(&self.record(found, overview.revision).await?)?;
            }
        }
        Ok(replica)
    }

    fn missing(&self, name: &str) -> Error {
        Error::internal(format!(
            "failed to read the swarm state from etcd: key {} not found",
            self.path(name)
        ))
    }

    /// Decodes the record in `found`, reading any chunks at `revision` (0 for the latest).
    pub async fn record(&self, found: KeyValue, revision: i64) -> Result<Record> {
        let name = found.key.strip_prefix(&self.path("")).unwrap_or_default();
        self.key.unseal(&self.sealed_as(name), &self.whole(found.value, revision).await?)
    }

    /// If the log head is unchanged and `lease` still owns the leader key, appends `record` to the log.
    /// Returns the record's size in bytes. If the record was not appended, returns `None`.
    pub async fn append(&self, record: &Record, end: LogPosition, lease: i64) -> Result<Option<usize>> {
        let name = format!("{LOG}{}", number(end.index));
        let sealed = self.key.seal(&self.sealed_as(&name), record)?;
        let (size, head) = (sealed.len(), self.head());
        let when = vec![
            holds(&head, text_of(record.after)),
            leased(&self.marker(&Marker::Leader), lease),
            absent(&self.marker(&Marker::Halt)),
            absent(&self.marker(&Marker::Successor)),
        ];
        let then = vec![
            put(&self.path(&name), self.stage(sealed, end.index).await?, 0),
            put(&head, text_of(end), 0),
        ];
        let answer = self.client.txn(when, then, vec![get(&head)]).await?;
        // An earlier attempt may have succeeded even though its response was lost.
        Ok((answer.held || answer.found.first().and_then(mark_of) == Some(end)).then_some(size))
    }

    /// Writes a snapshot and deletes the log records that it covers. The write is a compare-and-swap: it
    /// takes effect only if the `Saved` marker still has the value `before`.
    pub async fn save(&self, replica: &Replica, before: Vec<u8>) -> Result<()> {
        let index = replica.mark.index;
        let mut ops = self.stage_snapshot(replica).await?;
        ops.push(delete(&self.path(LOG), &self.path(&format!("{LOG}{}", number(index + 1)))));
        // This also removes chunks orphaned by a failed leader.
        ops.push(delete(&self.path("parts/"), &self.path(&format!("parts/{}", number(index)))));
        self.client.txn(vec![holds(&self.marker(&Marker::Saved), before)], ops, Vec::new()).await.map(drop)
    }

    /// Uploads a snapshot's chunks and returns the operations that commit it.
    async fn stage_snapshot(&self, replica: &Replica) -> Result<Vec<super::proto::request_op::Request>> {
        let (key, name, snapshot) = (self.key.clone(), self.sealed_as(SNAPSHOT), replica.snapshot());
        let sealed = blocking(move || key.seal(&name, &snapshot)).await?;
        let saved = SnapshotInfo { index: replica.mark.index, size: sealed.len() };
        let note =
            serde_json::to_vec(&saved).map_err(|e| Error::from_cause("encode the snapshot metadata", &e))?;
        let value = self.stage(sealed, saved.index).await?;
        Ok(vec![put(&self.path(SNAPSHOT), value, 0), put(&self.marker(&Marker::Saved), note, 0)])
    }

    /// Returns the etcd value that represents the encrypted data `sealed`. Data too large for one value is
    /// first uploaded in chunks, and the returned value refers to those chunks.
    async fn stage(&self, sealed: Vec<u8>, index: u64) -> Result<Vec<u8>> {
        if sealed.len() <= MAX_VALUE_BYTES {
            return Ok(sealed);
        }
        let dir = format!("parts/{}/{}/", number(index), stamp()?);
        let all = self.path(&dir);
        for (place, part) in sealed.chunks(MAX_VALUE_BYTES).enumerate() {
            if let Err(error) = self.client.run(vec![put(&format!("{all}{place:08}"), part, 0)]).await {
                // etcd accepts deletes even when full. If this cleanup does not happen, the next snapshot
                // removes the chunks.
                if error.kind != ErrorKind::Unavailable {
                    drop(self.client.run(vec![delete(&all, &end_of(&all))]).await);
                }
                return Err(error);
            }
        }
        Ok([&[CHUNKED_TAG], dir.as_bytes()].concat())
    }

    /// Returns the encrypted data for an etcd value. If the value refers to chunks, fetches and joins the
    /// chunks. This method does not check for missing chunks, because incomplete data fails to decrypt later.
    async fn whole(&self, value: Vec<u8>, revision: i64) -> Result<Vec<u8>> {
        let Some((&CHUNKED_TAG, dir)) = value.split_first() else { return Ok(value) };
        let mut from = self.path(&String::from_utf8_lossy(dir));
        let (end, mut sealed) = (end_of(&from), Vec::new());
        loop {
            let page = self.client.run(vec![range(&from, &end, PAGE_SIZE / 8, revision)]).await?;
            for part in page.found {
                sealed.extend(part.value);
                from = part.key + "\0";
            }
            if !page.more {
                return Ok(sealed);
            }
        }
    }
}

//! The Raft state machine. Keeps the planner's [`State`] in memory, where it is always readable, and
//! snapshots it to a single file.

use super::{ApplyResult, Types, snapshot_lines};
use crate::error::{Error, Result};
use crate::identity::files;
use crate::identity::keystore::Keystore;
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use gantry_model::format;
use gantry_planner::state::{Reader, State};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::{Mutex, MutexGuard, RwLock};
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;

/// Metadata of a snapshot.
pub type SnapshotMeta = SnapshotMetaOf<Types>;
/// A snapshot: its metadata, and the bytes of the file.
pub type Snapshot = SnapshotOf<Types, Bytes>;

/// Keystore label for sealing snapshots.
const SNAPSHOT_SEAL_LABEL: &str = "a snapshot of Raft";
/// Version of the snapshot format.
const FORMAT: u32 = 4;
/// The JSON text that precedes the value of `state`, the last field in the snapshot file.
const STATE_FIELD_PREFIX: &[u8] = br#","state":"#;
/// zstd compression level. It is low because snapshots are written often and read rarely.
const COMPRESSION_LEVEL: i32 = 1;

/// Contents of the snapshot file, stored as compressed JSON in the [`snapshot_lines`] layout.
#[derive(Serialize, Deserialize)]
struct SnapshotFile<S = State> {
    format: u32,
    meta: SnapshotMeta,
    state: S,
}

/// The Raft state machine. Clones share the same state.
#[derive(Clone)]
pub struct StateMachine {
    shared: Arc<Shared>,
}

struct Shared {
    /// The state visible to readers.
    state: RwLock<Arc<State>>,
    /// Index of the last log entry that readers can see.
    applied: watch::Sender<u64>,
    position: Mutex<Position>,
    disk: Disk,
}

/// The latest snapshot file, encrypted with the keystore's data key. Its methods perform blocking I/O.
#[derive(Clone)]
pub struct Disk {
    file: PathBuf,
    keystore: Keystore,
}

impl Disk {
    /// Creates a handle to the snapshot in `dir`.
    pub fn new(dir: &Path, keystore: Keystore) -> Self {
        Self { file: dir.join("snapshot.json.zst"), keystore }
    }

    fn load(&self) -> io::Result<Option<Vec<u8>>> {
        match std::fs::read(&self.file) {
            Ok(bytes) => {
                let unsealed = self.keystore.unseal(SNAPSHOT_SEAL_LABEL, &bytes);
                unsealed.map(Some).map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e),
        }
    }

    fn save(&self, bytes: &[u8]) -> io::Result<()> {
        let sealed = self.keystore.seal(SNAPSHOT_SEAL_LABEL, bytes).map_err(io::Error::other)?;
        files::replace(&self.file, &sealed).map_err(io::Error::other)
    }

    /// Reads the snapshot, if there is one.
    pub fn read(&self) -> Result<Option<(SnapshotMeta, State)>> {
        let read = || self.load()?.map(|bytes| decode(&bytes)).transpose();
        let operation = || format!("read the snapshot {}", self.file.display());
        let file = read().map_err(|e: io::Error| match e.kind() {
            io::ErrorKind::InvalidData => Error::damaged(operation(), &e),
            _ => Error::from_cause(operation(), &e),
        })?;
        Ok(file.map(|file| (file.meta, file.state)))
    }

    /// Writes a snapshot during recovery.
    pub fn write(&self, meta: SnapshotMeta, state: State) -> Result<()> {
        encode(meta, state)
            .and_then(|bytes| self.save(&bytes))
            .map_err(|e| Error::from_cause(format!("write the snapshot {}", self.file.display()), &e))
    }
}

#[derive(Clone, Default)]
struct Position {
    last: Option<LogIdOf<Types>>,
    membership: StoredMembershipOf<Types>,
}

impl StateMachine {
    /// Creates a state machine from the snapshot on disk. This function loads the snapshot itself. If
    /// openraft loaded the snapshot, openraft would also rewrite the file needlessly. Performs blocking I/O.
    pub fn open(disk: Disk) -> Result<Self> {
        let saved = disk.read()?;
        let machine = Self {
            shared: Arc::new(Shared {
                state: RwLock::default(),
                applied: watch::Sender::new(0),
                position: Mutex::default(),
                disk,
            }),
        };
        if let Some((meta, state)) = saved {
            machine.take(&meta, state);
        }
        Ok(machine)
    }

    /// Returns the current state.
    pub fn state(&self) -> Arc<State> {
        self.shared.state.read().clone()
    }

    /// Subscribes to the index of the last applied entry.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.shared.applied.subscribe()
    }

    fn position(&self) -> MutexGuard<'_, Position> {
        self.shared.position.lock()
    }

    fn publish(&self, state: State) {
        *self.shared.state.write() = Arc::new(state);
    }

    fn announce(&self) {
        let index = self.position().last.as_ref().map_or(0, |id| id.index());
        self.shared.applied.send_replace(index);
    }

    fn apply_entry(&self, entry: &super::EntryOf<Types>) -> ApplyResult {
        let mut applied = ApplyResult::default();
        let id = entry.log_id();
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(command) => {
                let mut state = State::clone(&self.state());
                match command.apply(&mut state, id.index()) {
                    Ok(()) => self.publish(state),
                    Err(refused) => applied.refused = Some(refused),
                }
            }
            EntryPayload::Membership(membership) => {
                self.position().membership = StoredMembershipOf::<Types>::new(Some(id), membership.clone());
            }
        }
        self.position().last = Some(id);
        applied
    }

    /// Replaces the in-memory state with a snapshot, without writing to disk.
    fn take(&self, meta: &SnapshotMeta, state: State) {
        *self.position() = Position { last: meta.last_log_id, membership: meta.last_membership.clone() };
        self.publish(state);
        self.announce();
    }
}

fn encode(meta: SnapshotMeta, state: State) -> io::Result<Bytes> {
    // Buffer the output: serde_json writes a few bytes at a time, and each encoder call has overhead.
    let mut encoder = io::BufWriter::new(zstd::Encoder::new(Vec::new(), COMPRESSION_LEVEL)?);
    snapshot_lines::write(&mut encoder, &SnapshotFile { format: FORMAT, meta, state })?;
    Ok(encoder.into_inner()?.finish()?.into())
}

fn decode(bytes: &[u8]) -> io::Result<SnapshotFile> {
    // Rejects newer formats.
    decode_meta(bytes)?;
    let text =
        io::BufReader::with_capacity(zstd::zstd_safe::DCtx::out_size(), zstd::Decoder::with_buffer(bytes)?);
    let file = snapshot_lines::read(text, |file: &mut SnapshotFile<Reader>, part| file.state.add(part))?;
    Ok(SnapshotFile { format: file.format, meta: file.meta, state: file.state.finish() })
}

/// Decodes only the metadata that precedes the potentially large state.
fn decode_meta(bytes: &[u8]) -> io::Result<SnapshotMeta> {
    #[derive(Deserialize)]
    struct SnapshotHeader {
        meta: SnapshotMeta,
    }
    let mut reader = io::BufReader::new(zstd::Decoder::new(bytes)?);
    let mut text = Vec::new();
    while !text.ends_with(STATE_FIELD_PREFIX) && reader.read_until(b':', &mut text)? > 0 {}
    if text.ends_with(STATE_FIELD_PREFIX) {
        text.extend(b"null}");
    }
    format::read(&text, FORMAT).map(|SnapshotHeader { meta }| meta).map_err(io::Error::other)
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    gantry_task::spawn_blocking(work).await.map_err(io::Error::other)?
}

/// Builder for a point-in-time snapshot.
pub struct Builder {
    machine: StateMachine,
    state: Arc<State>,
    position: Position,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let meta = SnapshotMeta {
            last_log_id: self.position.last,
            last_membership: self.position.membership.clone(),
        };
        let (state, disk) = (Arc::clone(&self.state), self.machine.shared.disk.clone());
        let head = meta.clone();
        let snapshot = blocking(move || {
            let bytes = encode(head, State::clone(&state))?;
            disk.save(&bytes)?;
            Ok(bytes)
        })
        .await?;
        Ok(Snapshot { meta, snapshot })
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Builder;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>), io::Error> {
        let position = self.position();
        Ok((position.last, position.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let applied = self.apply_entry(&entry);
            // Publish before responding so that clients read their own writes.
            self.announce();
            if let Some(responder) = responder {
                responder.send(applied);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { machine: self.clone(), state: self.state(), position: self.position().clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Bytes) -> Result<(), io::Error> {
        let (bytes, disk) = (snapshot.clone(), self.shared.disk.clone());
        let file = blocking(move || {
            let file = decode(&bytes)?;
            disk.save(&bytes)?;
            Ok(file)
        })
        .await?;
        self.take(meta, file.state);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let disk = self.shared.disk.clone();
        blocking(move || {
            let Some(bytes) = disk.load()? else { return Ok(None) };
            Ok(Some(Snapshot { meta: decode_meta(&bytes)?, snapshot: bytes.into() }))
        })
        .await
    }
}

//! On-disk layout of a manager's stores.
//!
//! ```text
//! store.json               current store (encrypted); if absent, embedded generation 0
//! raft/                    generation 0
//! store-GENERATION/        later generation: Raft log and snapshot, or a copy of the etcd state
//!   store.json             marks the generation as fully prepared
//! ```
//!
//! Switching stores is therefore a single atomic rename.

use crate::backend::key::StoreKey;
use crate::backend::{Seed, blocking, digest};
use crate::config::store_spec::Address;
use crate::error::{Error, Result};
use crate::etcd::{self, Access};
use crate::identity::files::{self, remove};
use crate::identity::keystore::Keystore;
use crate::raft;
use gantry_model::format;
use gantry_model::store::{EMBEDDED, StoreSpec};
use gantry_planner::State;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

const FILE: &str = "store.json";
/// Keystore label for sealing `store.json`.
const SEAL_LABEL: &str = "the description of the store";
const FORMAT: u32 = 1;
const INITIAL_DIR: &str = "raft";
const GENERATION_DIR_PREFIX: &str = "store-";

/// The information that a manager needs to open a store.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Description {
    /// Generation number.
    pub generation: u64,
    /// etcd connection settings, or `None` for the embedded store.
    pub etcd: Option<Access>,
}

impl Description {
    /// Builds a description from a user-provided `spec`. The generation is 0 until [`Description::with`] sets
    /// it.
    pub fn asked(spec: &StoreSpec, key: StoreKey) -> Result<Self> {
        Ok(Self { generation: 0, etcd: Address::parse(spec)?.map(|_| Access { spec: spec.clone(), key }) })
    }

    /// Sets the generation number to the log index of `seed`, the store's initial state.
    pub fn with(self, seed: &Seed) -> Self {
        Self { generation: seed.state.index(), ..self }
    }

    /// Returns the store URL for display.
    pub fn url(&self) -> &str {
        self.etcd.as_ref().map_or(EMBEDDED, |access| &access.spec.url)
    }

    /// Checks that this node can write to the store.
    pub async fn check(&self) -> Result<()> {
        match &self.etcd {
            Some(access) => etcd::Tree::new(access, self.generation)?.check().await,
            None => Ok(()),
        }
    }

    /// Creates a new generation's keys in etcd. Does nothing for the embedded store.
    pub async fn create_shared(&self, seed: &Seed) -> Result<()> {
        match &self.etcd {
            Some(access) => etcd::Tree::new(access, self.generation)?.initialize(seed).await,
            None => Ok(()),
        }
    }

    /// Deletes this store generation's keys from etcd. If the deletion fails, only logs a warning, because
    /// the leftover data is unused and encrypted.
    pub async fn remove_shared(&self) {
        let Some(access) = &self.etcd else { return };
        if let Err(error) = async { etcd::Tree::new(access, self.generation)?.remove().await }.await {
            tracing::warn!(%error, generation = self.generation, "failed to delete an unused store's keys from etcd");
        }
    }
}

#[derive(Serialize, Deserialize)]
struct DescriptionFile {
    format: u32,
    store: Description,
}

/// A node's store files. Synchronous methods may perform blocking I/O.
#[derive(Clone)]
pub struct StoreDir {
    root: PathBuf,
    keystore: Keystore,
}

impl StoreDir {
    /// Creates a handle to the store files under `root`.
    pub fn new(root: PathBuf, keystore: Keystore) -> Self {
        Self { root, keystore }
    }

    /// Returns the keystore that encrypts the files.
    pub fn keystore(&self) -> &Keystore {
        &self.keystore
    }

    /// Returns a generation's directory.
    pub fn dir(&self, generation: u64) -> PathBuf {
        self.root.join(if generation == 0 {
            INITIAL_DIR.to_owned()
        } else {
            format!("{GENERATION_DIR_PREFIX}{generation}")
        })
    }

    /// Returns the description of the current store. Also creates the store's directory and removes the
    /// directories of older generations.
    pub fn open(&self) -> Result<Description> {
        let present = self.load(&self.root)?.unwrap_or_default();
        remove_dirs(&self.root, |generation| generation < present.generation)?;
        files::make_dir(&self.dir(present.generation))
            .map_err(|e| Error::from_cause("create the store directory", &e))?;
        Ok(present)
    }

    /// Makes `store` the current store. Fails if `store` is older than the current generation.
    pub fn switch(&self, store: &Description) -> Result<()> {
        if self.load(&self.root)?.is_some_and(|present| present.generation > store.generation) {
            return Err(Error::precondition(
                "another manager repaired or restored the swarm at the same time. This manager is \
                 switching to the other manager's state",
            ));
        }
        self.save(&self.root, store)
    }

    /// Returns a generation's description if it is fully prepared.
    pub fn prepared(&self, generation: u64) -> Result<Option<Description>> {
        self.load(&self.dir(generation))
    }

    /// Writes a new generation's local files and verifies the state by reading it back. Call it after
    /// [`Description::create_shared`].
    pub async fn prepare(&self, store: &Description, seed: &Seed) -> Result<()> {
        let planted = match &store.etcd {
            Some(access) => Some(etcd::Tree::new(access, store.generation)?.load().await?),
            None => None,
        };
        let (store_dir, store, seed) = (self.clone(), store.clone(), seed.clone());
        blocking(move || {
            let present = store_dir.load(&store_dir.root)?.unwrap_or_default().generation;
            remove_dirs(&store_dir.root, |generation| {
                generation != present && generation <= store.generation
            })?;
            let dir = store_dir.dir(store.generation);
            files::make_dir(&dir).map_err(|e| Error::from_cause("create the store directory", &e))?;
            let expected = digest(&seed.state)?;
            let state = match store.etcd.as_ref().zip(planted) {
                Some((access, replica)) => {
                    etcd::copy::write(&dir, &access.key, &replica)?;
                    State::clone(&replica.state)
                }
                None => raft::recovery::write_seed(&dir, &store_dir.keystore, seed)?,
            };
            if digest(&state)? != expected {
                return Err(Error::internal(format!(
                    "the state read back from {} does not match what was written",
                    store.url()
                )));
            }
            store_dir.save(&dir, &store)
        })
        .await
    }

    /// Creates a store generation whose only member is this node. If a step fails, deletes any keys that were
    /// already written to etcd.
    pub async fn bootstrap(&self, store: &Description, seed: &Seed) -> Result<()> {
        let made = async {
            store.create_shared(seed).await?;
            self.prepare(store, seed).await
        }
        .await;
        if made.is_err() {
            store.remove_shared().await;
        }
        made
    }

    fn load(&self, dir: &Path) -> Result<Option<Description>> {
        let path = dir.join(FILE);
        let operation = || format!("read {}", path.display());
        let sealed = match std::fs::read(&path) {
            Ok(sealed) => sealed,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(Error::from_cause(operation(), &e)),
        };
        let bytes = self.keystore.unseal(SEAL_LABEL, &sealed).map_err(|e| Error::damaged(operation(), &e))?;
        let saved: DescriptionFile =
            format::read(&bytes, FORMAT).map_err(|e| Error::unreadable(operation(), &e))?;
        Ok(Some(saved.store))
    }

    fn save(&self, dir: &Path, store: &Description) -> Result<()> {
        let operation = "write the store description";
        let saved = DescriptionFile { format: FORMAT, store: store.clone() };
        let bytes = serde_json::to_vec(&saved).map_err(|e| Error::from_cause(operation, &e))?;
        let sealed = self.keystore.seal(SEAL_LABEL, &bytes).map_err(|e| Error::from_cause(operation, &e))?;
        files::replace(&dir.join(FILE), &sealed).map_err(|e| Error::from_cause(operation, &e))
    }
}

/// Removes all stores under `root`. Performs blocking I/O.
pub fn wipe(root: &Path) -> Result<()> {
    remove_dirs(root, |_| true)?;
    remove(&root.join(FILE), |path| std::fs::remove_file(path))
}

/// Removes the directories of the generations that match `is_unwanted`. Each directory is renamed first, so
/// that a partially deleted log is never mistaken for a complete log.
fn remove_dirs(root: &Path, is_unwanted: impl Fn(u64) -> bool) -> Result<()> {
    let gone = root.join("raft.gone");
    remove(&gone, |path| std::fs::remove_dir_all(path))?;
    let entries = match std::fs::read_dir(root) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        listed => listed.map_err(|e| Error::from_cause(format!("list {}", root.display()), &e))?,
    };
    for entry in entries.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let generation = if name == INITIAL_DIR {
            Some(0)
        } else {
            name.strip_prefix(GENERATION_DIR_PREFIX).and_then(|n| n.parse().ok())
        };
        if generation.is_some_and(&is_unwanted) {
            remove(&entry.path(), |path| std::fs::rename(path, &gone))?;
            remove(&gone, |path| std::fs::remove_dir_all(path))?;
        }
    }
    Ok(())
}

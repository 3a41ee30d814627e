//! A manager's files of its stores.
//!
//! ```text
//! store.json               the present store, sealed; without it, that is generation 0 of the embedded store
//! raft/                    generation 0
//! store-GENERATION/        a later one: Raft's log and snapshot, or a copy of the state in etcd
//!   store.json             says that it is prepared whole
//! ```
//!
//! So one rename takes a manager from one store to the next.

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
/// The name under which the vault seals that file.
const SEAL_LABEL: &str = "the description of the store";
const FORMAT: u32 = 1;
const INITIAL_DIR: &str = "raft";
const GENERATION_DIR_PREFIX: &str = "store-";

/// All that a manager needs to take part in a store.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Description {
    /// The number of its generation.
    pub generation: u64,
    /// The way into etcd; `None` for the embedded store.
    pub etcd: Option<Access>,
}

impl Description {
    /// The store that a user names. Its generation is not known yet.
    pub fn asked(spec: &StoreSpec, key: StoreKey) -> Result<Self> {
        Ok(Self { generation: 0, etcd: Address::parse(spec)?.map(|_| Access { spec: spec.clone(), key }) })
    }

    /// The same place, for the generation that begins with this seed.
    pub fn with(self, seed: &Seed) -> Self {
        Self { generation: seed.state.index(), ..self }
    }

    /// The store's name for people.
    pub fn url(&self) -> &str {
        self.etcd.as_ref().map_or(EMBEDDED, |access| &access.spec.url)
    }

    /// Checks that this node can write there.
    pub async fn check(&self) -> Result<()> {
        match &self.etcd {
            Some(access) => etcd::Tree::new(access, self.generation)?.check().await,
            None => Ok(()),
        }
    }

    /// Writes the part of a new generation that all managers share.
    pub async fn create_shared(&self, seed: &Seed) -> Result<()> {
        match &self.etcd {
            Some(access) => etcd::Tree::new(access, self.generation)?.initialize(seed).await,
            None => Ok(()),
        }
    }

    /// Removes that part. A failure leaves only sealed data that nobody reads.
    pub async fn remove_shared(&self) {
        let Some(access) = &self.etcd else { return };
        if let Err(error) = async { etcd::Tree::new(access, self.generation)?.remove().await }.await {
            tracing::warn!(%error, generation = self.generation, "the keys of an unused store stay in etcd");
        }
    }
}

#[derive(Serialize, Deserialize)]
struct DescriptionFile {
    format: u32,
    store: Description,
}

/// The files of a node's stores. The methods that are not async block.
#[derive(Clone)]
pub struct StoreDir {
    root: PathBuf,
    keystore: Keystore,
}

impl StoreDir {
    /// The files below this folder.
    pub fn new(root: PathBuf, keystore: Keystore) -> Self {
        Self { root, keystore }
    }

    /// The vault that seals them.
    pub fn keystore(&self) -> &Keystore {
        &self.keystore
    }

    /// The folder of a generation.
    pub fn dir(&self, generation: u64) -> PathBuf {
        self.root.join(if generation == 0 {
            INITIAL_DIR.to_owned()
        } else {
            format!("{GENERATION_DIR_PREFIX}{generation}")
        })
    }

    /// Returns the present store, makes its folder, and removes those of earlier ones.
    pub fn open(&self) -> Result<Description> {
        let present = self.load(&self.root)?.unwrap_or_default();
        remove_dirs(&self.root, |generation| generation < present.generation)?;
        files::make_dir(&self.dir(present.generation))
            .map_err(|e| Error::from_cause("prepare the folder of the store", &e))?;
        Ok(present)
    }

    /// Makes a store the present one. There is no way back to an earlier generation.
    pub fn switch(&self, store: &Description) -> Result<()> {
        if self.load(&self.root)?.is_some_and(|present| present.generation > store.generation) {
            return Err(Error::precondition(
                "another manager has repaired or restored the swarm meanwhile, and this one follows it",
            ));
        }
        self.save(&self.root, store)
    }

    /// The store of this generation, if it is prepared.
    pub fn prepared(&self, generation: u64) -> Result<Option<Description>> {
        self.load(&self.dir(generation))
    }

    /// Writes this node's part of a new generation, after [`Description::create_shared`]. Checks that the state reads back the same.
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
            files::make_dir(&dir).map_err(|e| Error::from_cause("prepare the folder of the store", &e))?;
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
                    "the state that is read back from {} differs",
                    store.url()
                )));
            }
            store_dir.save(&dir, &store)
        })
        .await
    }

    /// Makes a generation that begins with this node alone. A failure leaves nothing in etcd.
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
        let bytes = self.keystore.unseal(SEAL_LABEL, sealed).map_err(|e| Error::damaged(operation(), &e))?;
        let saved: DescriptionFile =
            format::read(&bytes, FORMAT).map_err(|e| Error::unreadable(operation(), &e))?;
        Ok(Some(saved.store))
    }

    fn save(&self, dir: &Path, store: &Description) -> Result<()> {
        let operation = "write the description of the store";
        let saved = DescriptionFile { format: FORMAT, store: store.clone() };
        let bytes = serde_json::to_vec(&saved).map_err(|e| Error::from_cause(operation, &e))?;
        let sealed = self.keystore.seal(SEAL_LABEL, &bytes).map_err(|e| Error::from_cause(operation, &e))?;
        files::replace(&dir.join(FILE), &sealed).map_err(|e| Error::from_cause(operation, &e))
    }
}

/// Removes all stores below a folder. Blocks.
pub fn wipe(root: &Path) -> Result<()> {
    remove_dirs(root, |_| true)?;
    remove(&root.join(FILE), |path| std::fs::remove_file(path))
}

/// Each folder disappears in one step, because a part of a log could be mistaken for a complete one.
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

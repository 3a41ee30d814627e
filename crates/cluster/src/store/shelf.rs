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

use super::key::StoreKey;
use super::spec::{EMBEDDED, StoreSpec};
use super::{Seed, blocking, digest};
use crate::error::{Error, Result};
use crate::etcd::{self, Access};
use crate::identity::files;
use crate::identity::vault::Vault;
use crate::node::remove;
use crate::raft;
use gantry_model::format;
use gantry_planner::State;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

const FILE: &str = "store.json";
/// The name under which the vault seals that file.
const SEALED: &str = "the description of the store";
const FORMAT: u32 = 1;
const FIRST: &str = "raft";
const LATER: &str = "store-";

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
        Ok(Self { generation: 0, etcd: spec.address()?.map(|_| Access { spec: spec.clone(), key }) })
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
    pub async fn plant(&self, seed: &Seed) -> Result<()> {
        match &self.etcd {
            Some(access) => etcd::Tree::new(access, self.generation)?.plant(seed).await,
            None => Ok(()),
        }
    }

    /// Removes that part. A failure leaves only sealed data that nobody reads.
    pub async fn uproot(&self) {
        let Some(access) = &self.etcd else { return };
        if let Err(error) = async { etcd::Tree::new(access, self.generation)?.remove().await }.await {
            tracing::warn!(%error, generation = self.generation, "the keys of an unused store stay in etcd");
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Saved {
    format: u32,
    store: Description,
}

/// The files of a node's stores. The methods that are not async block.
#[derive(Clone)]
pub struct Shelf {
    root: PathBuf,
    vault: Vault,
}

impl Shelf {
    /// The files below this folder.
    pub fn new(root: PathBuf, vault: Vault) -> Self {
        Self { root, vault }
    }

    /// The vault that seals them.
    pub fn vault(&self) -> &Vault {
        &self.vault
    }

    /// The folder of a generation.
    pub fn folder(&self, generation: u64) -> PathBuf {
        self.root.join(if generation == 0 { FIRST.to_owned() } else { format!("{LATER}{generation}") })
    }

    /// Returns the present store, makes its folder, and removes those of earlier ones.
    pub fn open(&self) -> Result<Description> {
        let present = self.load(&self.root)?.unwrap_or_default();
        remove_folders(&self.root, |generation| generation < present.generation)?;
        files::make_folder(&self.folder(present.generation))
            .map_err(|e| Error::trouble("prepare the folder of the store", &e))?;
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
        self.load(&self.folder(generation))
    }

    /// Writes this node's part of a new generation, after [`Description::plant`]. Checks that the state reads back the same.
    pub async fn prepare(&self, store: &Description, seed: &Seed) -> Result<()> {
        let planted = match &store.etcd {
            Some(access) => Some(etcd::Tree::new(access, store.generation)?.load().await?),
            None => None,
        };
        let (shelf, store, seed) = (self.clone(), store.clone(), seed.clone());
        blocking(move || {
            let present = shelf.load(&shelf.root)?.unwrap_or_default().generation;
            remove_folders(&shelf.root, |generation| {
                generation != present && generation <= store.generation
            })?;
            let folder = shelf.folder(store.generation);
            files::make_folder(&folder).map_err(|e| Error::trouble("prepare the folder of the store", &e))?;
            let expected = digest(&seed.state)?;
            let state = match store.etcd.as_ref().zip(planted) {
                Some((access, replica)) => {
                    etcd::copy::write(&folder, &access.key, &replica)?;
                    State::clone(&replica.state)
                }
                None => raft::recovery::plant(&folder, &shelf.vault, seed)?,
            };
            if digest(&state)? != expected {
                return Err(Error::internal(format!(
                    "the state that is read back from {} differs",
                    store.url()
                )));
            }
            shelf.save(&folder, &store)
        })
        .await
    }

    /// Makes a generation that begins with this node alone. A failure leaves nothing in etcd.
    pub async fn found(&self, store: &Description, seed: &Seed) -> Result<()> {
        let made = async {
            store.plant(seed).await?;
            self.prepare(store, seed).await
        }
        .await;
        if made.is_err() {
            store.uproot().await;
        }
        made
    }

    fn load(&self, folder: &Path) -> Result<Option<Description>> {
        let path = folder.join(FILE);
        let act = || format!("read {}", path.display());
        let sealed = match std::fs::read(&path) {
            Ok(sealed) => sealed,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(Error::trouble(act(), &e)),
        };
        let bytes = self.vault.unseal(SEALED, sealed).map_err(|e| Error::damaged(act(), &e))?;
        let saved: Saved = format::read(&bytes, FORMAT).map_err(|e| Error::unreadable(act(), &e))?;
        Ok(Some(saved.store))
    }

    fn save(&self, folder: &Path, store: &Description) -> Result<()> {
        let act = "write the description of the store";
        let saved = Saved { format: FORMAT, store: store.clone() };
        let bytes = serde_json::to_vec(&saved).map_err(|e| Error::trouble(act, &e))?;
        let sealed = self.vault.seal(SEALED, &bytes).map_err(|e| Error::trouble(act, &e))?;
        files::replace(&folder.join(FILE), &sealed).map_err(|e| Error::trouble(act, &e))
    }
}

/// Removes all stores below a folder. Blocks.
pub fn wipe(root: &Path) -> Result<()> {
    remove_folders(root, |_| true)?;
    remove(&root.join(FILE), |path| std::fs::remove_file(path))
}

/// Each folder disappears in one step, because a part of a log could be mistaken for a complete one.
fn remove_folders(root: &Path, is_unwanted: impl Fn(u64) -> bool) -> Result<()> {
    let gone = root.join("raft.gone");
    remove(&gone, |path| std::fs::remove_dir_all(path))?;
    let entries = match std::fs::read_dir(root) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        listed => listed.map_err(|e| Error::trouble(format!("list {}", root.display()), &e))?,
    };
    for entry in entries.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let generation =
            if name == FIRST { Some(0) } else { name.strip_prefix(LATER).and_then(|n| n.parse().ok()) };
        if generation.is_some_and(&is_unwanted) {
            remove(&entry.path(), |path| std::fs::rename(path, &gone))?;
            remove(&gone, |path| std::fs::remove_dir_all(path))?;
        }
    }
    Ok(())
}

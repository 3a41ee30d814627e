//! The record of debts, in memory and in a folder: a file for each holder's open account, and one for each debt that is due.

use crate::error::{Error, Result};
use crate::kind::Kind;
use crate::plugins::lock;
use gantry_model::digest::Digest;
use gantry_model::error::chain;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

/// A call that is owed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Debt {
    pub plugin: String,
    pub kind: Kind,
    pub method: String,
    pub request: Value,
}

/// The open debts of a holder.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Account {
    holder: String,
    pub debts: Vec<Debt>,
    /// What the holder has got, in its own words.
    #[serde(default)]
    pub memo: Value,
}

/// A debt that is to be paid.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Due {
    /// Its place among all that are due.
    number: u64,
    /// The debts of one lane are paid one after the other.
    lane: String,
    pub since: SystemTime,
    pub debt: Debt,
}

/// All debts.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    folder: Option<PathBuf>,
    pub open: Mutex<BTreeMap<String, Account>>,
    due: Mutex<BTreeMap<u64, Due>>,
    turns: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
    pub is_paying: AtomicBool,
}

fn unusable(path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Debts { path: path.to_owned(), source }
}

fn account_file(holder: &str) -> String {
    Digest::of(holder.as_bytes()).hex() + ".open"
}

fn due_file(due: &Due) -> String {
    format!("{}.due", due.number)
}

fn warn(written: Result<()>) {
    if let Err(error) = written {
        tracing::warn!(error = chain(&error), "only this daemon knows what it owes");
    }
}

impl Ledger {
    pub fn open(folder: PathBuf) -> Result<Self> {
        let entries = match fs::read_dir(&folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            other => Some(other.map_err(unusable(&folder))?),
        };
        let (mut open, mut due) = (BTreeMap::new(), BTreeMap::new());
        for path in entries.into_iter().flatten().flatten().map(|entry| entry.path()) {
            let text = fs::read(&path).map_err(unusable(&path))?;
            let read = match path.extension().and_then(|extension| extension.to_str()) {
                Some("open") => serde_json::from_slice(&text)
                    .ok()
                    .map(|it: Account| drop(open.insert(it.holder.clone(), it))),
                Some("due") => {
                    serde_json::from_slice(&text).ok().map(|it: Due| drop(due.insert(it.number, it)))
                }
                _ => None,
            };
            // Its writer was killed, or the power failed.
            if read.is_none() {
                fs::remove_file(&path).map_err(unusable(&path))?;
            }
        }
        Ok(Self { folder: Some(folder), open: open.into(), due: due.into(), ..Self::default() })
    }

    /// Replaces a file, or removes it.
    fn write(&self, name: &str, content: Option<&impl Serialize>) -> Result<()> {
        let Some(folder) = &self.folder else { return Ok(()) };
        let path = folder.join(name);
        let write = || {
            let Some(content) = content else {
                return fs::remove_file(&path)
                    .or_else(|error| if path.exists() { Err(error) } else { Ok(()) });
            };
            fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
            let draft = path.with_added_extension("new");
            fs::write(&draft, serde_json::to_vec(content)?)?;
            fs::rename(&draft, &path)
        };
        write().map_err(unusable(&path))
    }

    /// Changes an open account. One holder is changed by one caller at a time. Even if the disk is full, this daemon knows of it.
    pub fn change(&self, holder: &str, change: impl FnOnce(&mut Account)) -> Result<()> {
        let known = lock(&self.open).get(holder).cloned();
        let mut account =
            known.unwrap_or_else(|| Account { holder: holder.to_owned(), ..Account::default() });
        change(&mut account);
        let account = Some(account).filter(|account| !account.debts.is_empty());
        let written = self.write(&account_file(holder), account.as_ref());
        match account {
            Some(account) => lock(&self.open).insert(holder.to_owned(), account),
            None => lock(&self.open).remove(holder),
        };
        written
    }

    /// Waits until the disk has an account.
    pub fn flush(&self, holder: &str) -> Result<()> {
        let path = self.folder.as_ref().map(|folder| folder.join(account_file(holder)));
        let sync = |path: &Path| File::open(path).and_then(|file| file.sync_all()).map_err(unusable(path));
        path.iter().flat_map(|path| path.ancestors().take(3)).try_for_each(sync)
    }

    /// Makes the debts of a holder due. Returns their lanes, in the order of payment.
    pub fn close(&self, holder: &str) -> Vec<String> {
        let Some(account) = lock(&self.open).remove(holder) else { return Vec::new() };
        let (mut all, mut lanes) = (lock(&self.due), Vec::new());
        for debt in account.debts.into_iter().rev() {
            // Each mount has an id of its own. So one that hangs need not hold up another.
            let lane = if debt.kind == Kind::Volume { holder } else { &debt.plugin }.to_owned();
            let number = all.last_key_value().map_or(0, |(last, _)| last + 1);
            let due = Due { number, lane: lane.clone(), since: SystemTime::now(), debt };
            self.file(&due);
            all.insert(number, due);
            lanes.push(lane);
        }
        warn(self.write(&account_file(holder), None::<&()>));
        lanes.dedup();
        lanes
    }

    /// The lanes in which something is due.
    pub fn lanes(&self) -> BTreeSet<String> {
        lock(&self.due).values().map(|due| due.lane.clone()).collect()
    }

    /// The oldest debt of a lane.
    pub fn first(&self, lane: &str) -> Option<Due> {
        lock(&self.due).values().find(|due| due.lane == lane).cloned()
    }

    /// Waits until nobody else pays in a lane.
    pub async fn turn(&self, lane: &str) -> tokio::sync::OwnedMutexGuard<()> {
        let turn = {
            let mut turns = lock(&self.turns);
            turns.retain(|_, turn| Arc::strong_count(turn) > 1);
            Arc::clone(turns.entry(lane.to_owned()).or_default())
        };
        turn.lock_owned().await
    }

    /// Lets the next daemon know of a debt.
    pub fn file(&self, due: &Due) {
        warn(self.write(&due_file(due), Some(due)));
    }

    /// Hides a debt from the next daemon.
    pub fn unfile(&self, due: &Due) {
        warn(self.write(&due_file(due), None::<&()>));
    }

    pub fn forget(&self, due: &Due) {
        self.unfile(due);
        lock(&self.due).remove(&due.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_debts_of_this_release_are_read() {
        let folder = tempfile::tempdir().unwrap();
        for file in
            fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/release")).unwrap().flatten()
        {
            fs::copy(file.path(), folder.path().join(file.file_name())).unwrap();
        }
        let ledger = Ledger::open(folder.path().to_owned()).unwrap();
        let holder = lock(&ledger.open).keys().next().cloned().unwrap();
        assert!(folder.path().join(account_file(&holder)).exists());
        let Debt { plugin, method, .. } = ledger.first(&ledger.close(&holder)[0]).unwrap().debt;
        assert_eq!((plugin.as_str(), method.as_str()), ("vols", "VolumeDriver.Unmount"));
    }
}

//! Debts: calls that undo earlier ones, such as the `Unmount` for a `Mount`. A plug-in that misses one keeps a disk
//! attached or an address taken for ever.
//!
//! ```text
//! owe ──► open ──(settle; at a start: its holder is gone)──► due ──(the plug-in has got each request)──► gone
//! ```
//!
//! A holder is whatever has the thing: one use of a volume, an endpoint, a network. Its debts are one file, and they are paid
//! in reverse order. A request that has arrived is never repeated, whatever the answer: by then the thing may be another's.

use crate::client::{Nothing, Plugin};
use crate::error::{Error, Result};
use crate::kind::Kind;
use crate::plugins::{Plugins, lock};
use gantry_model::digest::Digest;
use gantry_model::error::chain;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

/// How often absent plug-ins are looked for.
const PACE: Duration = Duration::from_secs(1);
/// After this time a plug-in that has not come back is taken as removed.
const LAPSE: Duration = Duration::from_secs(7 * 24 * 3600);

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Debt {
    plugin: String,
    kind: Kind,
    method: String,
    request: Value,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Account {
    holder: String,
    debts: Vec<Debt>,
    /// What the holder has got, in its own words.
    #[serde(default)]
    memo: Value,
    due_since: Option<SystemTime>,
}

/// All accounts, and their files.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    folder: Option<PathBuf>,
    open: Mutex<BTreeMap<String, Account>>,
    /// Due accounts that nobody is paying now.
    due: Mutex<Vec<Account>>,
    is_paying: AtomicBool,
}

/// What is owed to the plug-ins of a node.
#[derive(Debug, Clone, Copy)]
pub struct Debts<'a> {
    pub(crate) plugins: &'a Plugins,
    pub(crate) ledger: &'a Ledger,
}

fn unusable(path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Debts { path: path.to_owned(), source }
}

impl Ledger {
    pub fn open(folder: PathBuf) -> Result<Self> {
        let entries = match fs::read_dir(&folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            other => Some(other.map_err(unusable(&folder))?),
        };
        let ledger = Self { folder: Some(folder), ..Self::default() };
        for path in entries.into_iter().flatten().flatten().map(|entry| entry.path()) {
            let text = fs::read(&path).map_err(unusable(&path))?;
            match serde_json::from_slice::<Account>(&text) {
                Ok(account) if path.extension().is_none() => {
                    lock(&ledger.open).insert(account.holder.clone(), account);
                }
                Ok(account)
                    if account.due_since.is_some() && ledger.path(&account).as_ref() == Some(&path) =>
                {
                    lock(&ledger.due).push(account);
                }
                // Its writer was killed, or the power failed.
                _ => fs::remove_file(&path).map_err(unusable(&path))?,
            }
        }
        Ok(ledger)
    }

    /// A holder may have an open account and several due ones.
    fn path(&self, account: &Account) -> Option<PathBuf> {
        let path = self.folder.as_ref()?.join(Digest::of(account.holder.as_bytes()).hex());
        let since = account.due_since.and_then(|since| since.duration_since(SystemTime::UNIX_EPOCH).ok());
        Some(path.with_extension(since.map(|since| since.as_nanos().to_string()).unwrap_or_default()))
    }

    fn write(&self, account: &Account) -> Result<()> {
        let (Some(folder), Some(path)) = (&self.folder, self.path(account)) else { return Ok(()) };
        let write = || {
            if account.debts.is_empty() {
                return fs::remove_file(&path);
            }
            fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
            let draft = path.with_added_extension("new");
            fs::write(&draft, serde_json::to_vec(account)?)?;
            fs::rename(&draft, &path)
        };
        write().map_err(unusable(&path))
    }

    /// Changes an open account. One holder is changed by one caller at a time.
    fn change(&self, holder: &str, change: impl FnOnce(&mut Account)) -> Result<()> {
        let known = lock(&self.open).get(holder).cloned();
        let mut account =
            known.unwrap_or_else(|| Account { holder: holder.to_owned(), ..Account::default() });
        change(&mut account);
        let written = self.write(&account);
        // Even if the disk is full, this daemon knows what it owes.
        match account.debts.is_empty() {
            true => lock(&self.open).remove(holder),
            false => lock(&self.open).insert(holder.to_owned(), account),
        };
        written
    }

    fn close(&self, holder: &str) -> Option<Account> {
        let open = lock(&self.open).remove(holder)?;
        let due = Account { due_since: Some(SystemTime::now()), ..open.clone() };
        self.update(&due);
        self.update(&Account { debts: Vec::new(), ..open });
        Some(due)
    }

    fn update(&self, account: &Account) {
        if let Err(error) = self.write(account) {
            tracing::warn!(holder = account.holder, error = chain(&error), "note a debt to a plugin");
        }
    }
}

impl Debts<'_> {
    /// Notes a call that has to be made when the holder is done.
    pub fn owe(&self, holder: &str, plugin: &Plugin, kind: Kind, method: &str, request: Value) -> Result<()> {
        let debt = Debt { plugin: plugin.name().to_owned(), kind, method: method.to_owned(), request };
        self.ledger.change(holder, |account| account.debts.push(debt))
    }

    /// Makes a call, and owes the one that undoes it. The debt is noted first, so no death comes in between. It stands
    /// unless the call certainly had no effect.
    pub async fn borrow<A: DeserializeOwned>(
        &self,
        holder: &str,
        (plugin, kind): (&Plugin, Kind),
        (method, request): (&str, Value),
        (undo, undo_request): (&str, Value),
    ) -> Result<A> {
        let answer = match self.owe(holder, plugin, kind, undo, undo_request) {
            Ok(()) => plugin.call(method, &request).await,
            Err(error) => Err(error),
        };
        if answer.as_ref().is_err_and(|error| error.is_refusal() || error.is_undelivered()) {
            // The call's error matters more. A file that stays costs one needless call.
            let _ = self.ledger.change(holder, |account| drop(account.debts.pop()));
        }
        answer
    }

    /// Keeps what a holder with debts has got, as long as they are open.
    pub fn remember(&self, holder: &str, memo: &impl Serialize) -> Result<()> {
        self.ledger.change(holder, |account| account.memo = serde_json::to_value(memo).unwrap_or_default())
    }

    /// What was remembered for a holder.
    pub fn recall<T: DeserializeOwned>(&self, holder: &str) -> Option<T> {
        T::deserialize(&lock(&self.ledger.open).get(holder)?.memo).ok()
    }

    /// Waits until the disk has a holder's account. Otherwise it survives only the daemon for certain.
    pub fn secure(&self, holder: &str) -> Result<()> {
        let path = lock(&self.ledger.open).get(holder).and_then(|account| self.ledger.path(account));
        let sync = |path: &Path| File::open(path).and_then(|file| file.sync_all()).map_err(unusable(path));
        path.iter().flat_map(|path| path.ancestors().take(3)).try_for_each(sync)
    }

    /// Pays the debts of a holder. What cannot be paid now is paid later. Blocks, if there are any.
    pub fn settle(&self, holder: &str) {
        let Some(account) = self.ledger.close(holder) else { return };
        // A plug-in that hangs must not hold up the start of the daemon.
        let mut account = Some(account);
        if self.ledger.is_paying.load(Ordering::Relaxed) {
            let _no_thread = crate::wait(async {
                self.pay(account.take().unwrap_or_default()).await;
                Ok(())
            });
        }
        lock(&self.ledger.due).extend(account);
    }

    /// Makes the debts of all holders due whose name begins with a prefix, unless they still exist.
    pub fn settle_others(&self, prefix: &str, exists: impl Fn(&str) -> bool) {
        let holders: Vec<String> = lock(&self.ledger.open).keys().cloned().collect();
        for holder in holders.iter().filter(|it| it.strip_prefix(prefix).is_some_and(|rest| !exists(rest))) {
            let account = self.ledger.close(holder);
            lock(&self.ledger.due).extend(account);
        }
    }

    /// From now on, debts are paid when they are settled. The future pays the others, and never ends.
    pub fn begin_paying(&self) -> impl Future<Output = ()> + Send + use<> {
        self.ledger.is_paying.store(true, Ordering::Relaxed);
        let plugins = self.plugins.clone();
        async move {
            let mut payments = tokio::task::JoinSet::new();
            loop {
                for account in std::mem::take(&mut *lock(&plugins.debts().ledger.due)) {
                    let plugins = plugins.clone();
                    payments.spawn(async move { plugins.debts().pay(account).await });
                }
                tokio::time::sleep(PACE).await;
                while payments.try_join_next().is_some() {}
            }
        }
    }

    async fn pay(&self, mut account: Account) {
        let has_lapsed = account.due_since.is_some_and(|since| since.elapsed().is_ok_and(|age| age > LAPSE));
        while let Some(Debt { plugin, kind, method, request }) = account.debts.last() {
            let call =
                async { self.plugins.find(*kind, plugin).await?.call::<Nothing>(method, request).await };
            match call.await {
                Ok(_) => {}
                Err(error) if error.is_undelivered() && !has_lapsed => {
                    return lock(&self.ledger.due).push(account);
                }
                Err(error) => {
                    tracing::warn!(holder = account.holder, error = chain(&error), "give something back")
                }
            }
            account.debts.pop();
            self.ledger.update(&account);
        }
    }
}

//! All plug-ins of a node, by kind and name.

use crate::cleanup_log::CleanupLog;
use crate::client::{Managed, Plugin};
use crate::discovery::{self, PluginFile};
use crate::error::{Error, Failure, Result};
use crate::kind::{ACTIVATE, Kind};
use futures_util::future::BoxFuture;
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, watch};

/// How long a question to all plug-ins waits. Its asker may need none of them.
const BROADCAST_TIMEOUT: Duration = Duration::from_secs(5);
/// For so long a plug-in that has not answered such a question is not asked again.
const UNRESPONSIVE_COOLDOWN: Duration = Duration::from_secs(60);

/// So many calls may wait for one plug-in. Most have a thread that blocks, and the rest of the daemon needs some, too.
const MAX_PENDING_CALLS: usize = 256;

/// Where plug-ins are, and how long they may take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PluginsConfig {
    /// Folders with sockets and specification files. Earlier ones go first.
    pub dirs: Vec<PathBuf>,
    /// The time limit of a call.
    pub timeout: Duration,
}

impl Default for PluginsConfig {
    /// Docker's folders, and its limit for mounts.
    fn default() -> Self {
        let dirs =
            ["/etc/gantry/plugins", "/run/docker/plugins", "/etc/docker/plugins", "/usr/lib/docker/plugins"];
        Self { dirs: dirs.map(PathBuf::from).into(), timeout: Duration::from_secs(120) }
    }
}

/// The plug-ins of a node. Cloning is cheap. The default looks into no folder, and keeps debts in memory only.
#[derive(Debug, Clone)]
pub struct Plugins {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    config: PluginsConfig,
    managed: watch::Sender<BTreeMap<String, Managed>>,
    activated: Mutex<BTreeMap<String, Activated>>,
    /// Since when each plug-in is left out of questions to all.
    silent: Mutex<BTreeMap<String, Instant>>,
    /// The room for calls to each plug-in.
    call_limits: Mutex<BTreeMap<String, Arc<Semaphore>>>,
    cleanup_log: CleanupLog,
}

#[derive(Debug, Clone)]
struct Activated {
    /// A plug-in with another file is another process, which waits for its own activation.
    sighting: PluginFile,
    plugin: Plugin,
    kinds: Vec<Kind>,
}

#[derive(Deserialize)]
struct Manifest {
    #[serde(default, rename = "Implements")]
    implements: Vec<String>,
}

/// The name under which a managed plug-in is kept: in the short form, with a tag.
pub fn full_name(name: &str) -> String {
    let parsed = gantry_model::reference::Reference::parse(name);
    parsed.map_or_else(|_| name.to_owned(), |name| name.with_default_tag().familiar())
}

impl Default for Plugins {
    fn default() -> Self {
        Self::new(PluginsConfig { dirs: Vec::new(), ..PluginsConfig::default() }, CleanupLog::default())
    }
}

impl Plugins {
    /// Reads the debts in a folder. No plug-in is asked yet.
    pub fn open(config: PluginsConfig, cleanups: PathBuf) -> Result<Self> {
        Ok(Self::new(config, CleanupLog::open(cleanups)?))
    }

    fn new(config: PluginsConfig, cleanup_log: CleanupLog) -> Self {
        let (managed, activated, silent, call_limits) = Default::default();
        Self { inner: Arc::new(Inner { config, managed, activated, silent, call_limits, cleanup_log }) }
    }

    /// The persistent record of pending cleanup calls.
    pub(crate) fn cleanup_log(&self) -> &CleanupLog {
        &self.inner.cleanup_log
    }

    /// The plug-in of a kind with this name. One that is not managed is activated first.
    pub fn find<'a>(&'a self, kind: Kind, name: &'a str) -> BoxFuture<'a, Result<Plugin>> {
        Box::pin(async move { self.find_within(kind, name, self.inner.config.timeout).await })
    }

    async fn find_within(&self, kind: Kind, name: &str, timeout: Duration) -> Result<Plugin> {
        let managed = self.known_as(name).and_then(|name| self.inner.managed.borrow().get(&name).cloned());
        let (mut plugin, kinds) = match managed {
            Some(Managed { name, pid: None, .. }) => return Err(Error::Disabled(name)),
            Some(managed) => (Plugin::managed(managed.clone(), self.inner.config.timeout), managed.kinds),
            None => self.activate(name, timeout).await.map(|found| (found.plugin, found.kinds))?,
        };
        // The API's requests wait without a thread, and there may be any number of them.
        if kind != Kind::Authorization {
            let room = || Arc::new(Semaphore::new(MAX_PENDING_CALLS));
            plugin.call_limit = Some(Arc::clone(
                self.inner.call_limits.lock().entry(plugin.name().to_owned()).or_insert_with(room),
            ));
        }
        match kinds.contains(&kind) {
            true => Ok(plugin),
            false => Err(Error::OtherKind { plugin: plugin.name().to_owned(), kind }),
        }
    }

    async fn activate(&self, name: &str, timeout: Duration) -> Result<Activated> {
        let sighting = discovery::find(&self.inner.config.dirs, name);
        let known = self.inner.activated.lock().get(name).cloned();
        if let Some(known) = known.filter(|known| Some(&known.sighting) == sighting.as_ref()) {
            return Ok(known);
        }
        self.inner.activated.lock().remove(name);
        let sighting = sighting.ok_or_else(|| Error::NotFound(name.to_owned()))?;
        let plugin = Plugin::found(name, sighting.address(name)?, self.inner.config.timeout);
        let manifest: Manifest = plugin.within(timeout).call(ACTIVATE, &()).await?;
        let kinds = manifest.implements.iter().filter_map(|word| Kind::from_capability(word)).collect();
        let activated = Activated { sighting, plugin, kinds };
        self.inner.activated.lock().insert(name.to_owned(), activated.clone());
        Ok(activated)
    }

    /// The name by which a plug-in is known, if it exists. One that the administrator has put into a folder goes before a managed
    /// one, which any client of the API can make. Nobody is asked.
    pub fn known_as(&self, name: &str) -> Option<String> {
        let found = discovery::find(&self.inner.config.dirs, name).map(|_| name.to_owned());
        found.or_else(|| Some(full_name(name)).filter(|full| self.inner.managed.borrow().contains_key(full)))
    }

    /// The names of the enabled and the activated plug-ins of a kind. Nobody is asked.
    pub fn names(&self, kind: Kind) -> Vec<String> {
        let mut names: Vec<String> = self.enabled(kind).into_iter().map(|managed| managed.name).collect();
        let activated = self.inner.activated.lock();
        names.extend(
            activated.iter().filter(|(_, it)| it.kinds.contains(&kind)).map(|(name, _)| name.clone()),
        );
        names
    }

    /// The managed plug-ins of a kind that are enabled.
    pub fn enabled(&self, kind: Kind) -> Vec<Managed> {
        let all = self.inner.managed.borrow();
        all.values().filter(|it| it.pid.is_some() && it.kinds.contains(&kind)).cloned().collect()
    }

    /// Activates the plug-ins that have appeared in the folders, and forgets those that have left.
    pub async fn discover(&self) {
        let names = discovery::names(&self.inner.config.dirs);
        self.inner.activated.lock().retain(|name, _| names.contains(name));
        join_all(
            names
                .iter()
                .map(|name| self.unless_silent(name, ACTIVATE, self.activate(name, BROADCAST_TIMEOUT))),
        )
        .await;
    }

    /// Asks all plug-ins of a kind at the same time, with little patience. Returns the answers with their names.
    pub async fn broadcast<A: DeserializeOwned>(
        &self,
        kind: Kind,
        method: &str,
        request: &(impl Serialize + Sync),
    ) -> Vec<(String, Result<A>)> {
        self.discover().await;
        let ask = |name: String| async move {
            let call = async {
                self.find_within(kind, &name, BROADCAST_TIMEOUT)
                    .await?
                    .within(BROADCAST_TIMEOUT)
                    .call(method, request)
                    .await
            };
            let answer = self.unless_silent(&name, method, call).await;
            (name, answer)
        };
        join_all(self.names(kind).into_iter().map(ask)).await
    }

    /// A plug-in that hangs delays one such question in a minute, not each.
    async fn unless_silent<A>(
        &self,
        name: &str,
        method: &str,
        call: impl Future<Output = Result<A>>,
    ) -> Result<A> {
        if self.inner.silent.lock().get(name).is_some_and(|since| since.elapsed() < UNRESPONSIVE_COOLDOWN) {
            let source = Failure::Silent(BROADCAST_TIMEOUT.min(self.inner.config.timeout));
            return Err(Error::Call { plugin: name.to_owned(), method: method.to_owned(), source });
        }
        let (began, answer) = (Instant::now(), call.await);
        let has_answered = answer.as_ref().map_or_else(Error::is_refusal, |_| true);
        if !has_answered && began.elapsed() >= BROADCAST_TIMEOUT.min(self.inner.config.timeout) / 4 {
            self.inner.silent.lock().insert(name.to_owned(), Instant::now());
        }
        answer
    }

    /// Makes a managed plug-in known, or tells what has changed.
    pub fn announce(&self, managed: Managed) {
        if managed.pid.is_none() {
            self.inner.silent.lock().remove(&managed.name);
        }
        self.inner.managed.send_modify(|all| drop(all.insert(managed.name.clone(), managed)));
    }

    /// Forgets a managed plug-in.
    pub fn withdraw(&self, name: &str) {
        self.inner.managed.send_modify(|all| drop(all.remove(name)));
    }

    /// Wakes whenever a managed plug-in comes, goes or starts again.
    pub fn changes(&self) -> watch::Receiver<impl Send + Sync + use<>> {
        self.inner.managed.subscribe()
    }
}

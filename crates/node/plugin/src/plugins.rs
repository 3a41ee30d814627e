//! The node's plugin registry.

use crate::cleanup_log::CleanupLog;
use crate::client::{Managed, Plugin};
use crate::csi::Driver;
use crate::discovery::{self, PluginFile};
use crate::error::{Error, Failure, Result};
use crate::kind::{ACTIVATE, Kind};
use futures_util::future::BoxFuture;
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, watch};

/// Timeout for a call that is sent to all plugins of one kind. The timeout is short so that a hung plugin
/// does not hold up an operation that might not need that plugin.
const BROADCAST_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which an unresponsive plugin is excluded from broadcasts.
const UNRESPONSIVE_COOLDOWN: Duration = Duration::from_secs(60);

/// Maximum number of concurrent calls per plugin. Most calls occupy a blocking thread, so without a limit one
/// plugin could exhaust the daemon's shared thread pool.
const MAX_PENDING_CALLS: usize = 256;

/// Settings for plugin discovery and calls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PluginsConfig {
    /// Directories to search for sockets and spec files, in order of precedence.
    pub dirs: Vec<PathBuf>,
    /// The timeout for each call.
    pub timeout: Duration,
}

impl Default for PluginsConfig {
    /// Returns a config that searches both Gantry's and Docker's plugin directories. The call timeout is 2
    /// minutes, which matches Docker's timeout for mounts.
    fn default() -> Self {
        let dirs =
            ["/etc/gantry/plugins", "/run/docker/plugins", "/etc/docker/plugins", "/usr/lib/docker/plugins"];
        Self { dirs: dirs.map(PathBuf::from).into(), timeout: Duration::from_secs(120) }
    }
}

/// The registry of a node's plugins. Cloning is cheap. The default value searches no directories and keeps
/// cleanups in memory only.
#[derive(Debug, Clone)]
pub struct Plugins {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    config: PluginsConfig,
    managed: watch::Sender<BTreeMap<String, Managed>>,
    activated: Mutex<BTreeMap<String, Activated>>,
    /// The time at which each unresponsive plugin was excluded from broadcasts.
    silent: Mutex<BTreeMap<String, Instant>>,
    /// Per-plugin concurrency limits.
    call_limits: Mutex<BTreeMap<String, Arc<Semaphore>>>,
    cleanup_log: CleanupLog,
}

#[derive(Debug, Clone)]
struct Activated {
    /// Fingerprint of the plugin's socket or spec file, taken when the plugin was activated. A different
    /// fingerprint means that the plugin has restarted and must be activated again.
    sighting: PluginFile,
    plugin: Plugin,
    kinds: Vec<Kind>,
}

#[derive(Deserialize)]
struct Manifest {
    #[serde(default, rename = "Implements")]
    implements: Vec<String>,
}

/// Normalizes a managed plugin's name to Docker's short form with a tag, such as `vieux/sshfs:latest`.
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
    /// Opens the registry and loads pending cleanups from the `cleanups` directory. No plugin is contacted.
    ///
    /// # Errors
    ///
    /// Returns [`Error::CleanupLog`] if the directory or a record cannot be read, or a partial record cannot
    /// be removed.
    pub fn open(config: PluginsConfig, cleanups: PathBuf) -> Result<Self> {
        Ok(Self::new(config, CleanupLog::open(cleanups)?))
    }

    fn new(config: PluginsConfig, cleanup_log: CleanupLog) -> Self {
        let (managed, activated, silent, call_limits) = Default::default();
        Self { inner: Arc::new(Inner { config, managed, activated, silent, call_limits, cleanup_log }) }
    }

    pub(crate) fn cleanup_log(&self) -> &CleanupLog {
        &self.inner.cleanup_log
    }

    /// Looks up a plugin by kind and name, activating it first if it is unmanaged.
    ///
    /// # Errors
    ///
    /// Fails if the plugin does not exist, is disabled, does not implement `kind`, or cannot be activated.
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
        // Authorization calls are not limited: they occupy no thread, and any number of API requests may be
        // in flight.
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

    /// Returns a plugin's canonical name without contacting the plugin. Returns `None` if the plugin does not
    /// exist.
    ///
    /// If the name matches both a plugin in a plugin directory and a managed plugin, the plugin in the
    /// directory is used. Any API client can create a managed plugin, and must not be able to override a
    /// plugin installed on the host.
    pub fn known_as(&self, name: &str) -> Option<String> {
        let found = discovery::find(&self.inner.config.dirs, name).map(|_| name.to_owned());
        found.or_else(|| Some(full_name(name)).filter(|full| self.inner.managed.borrow().contains_key(full)))
    }

    /// Returns the names of the enabled or activated plugins of `kind`, without contacting them.
    pub fn names(&self, kind: Kind) -> Vec<String> {
        let mut names: Vec<String> = self.enabled(kind).into_iter().map(|managed| managed.name).collect();
        let activated = self.inner.activated.lock();
        names.extend(
            activated.iter().filter(|(_, it)| it.kinds.contains(&kind)).map(|(name, _)| name.clone()),
        );
        names
    }

    /// Returns the names of the CSI drivers, without contacting them.
    pub fn csi_drivers(&self) -> BTreeSet<String> {
        let managed = [Kind::CsiController, Kind::CsiNode].into_iter().flat_map(|kind| self.enabled(kind));
        managed.map(|plugin| plugin.name).chain(discovery::names(&self.csi_dirs())).collect()
    }

    /// Returns whether `name` is a CSI driver and not also a volume plugin.
    pub fn is_csi_only(&self, name: &str) -> bool {
        let Some(known) = self.known_as(name) else { return self.csi_drivers().contains(name) };
        self.inner.managed.borrow().get(&known).is_some_and(|it| {
            !it.kinds.contains(&Kind::Volume)
                && [Kind::CsiController, Kind::CsiNode].iter().any(|kind| it.kinds.contains(kind))
        })
    }

    /// Looks up a CSI driver without contacting it. As in [`Plugins::known_as`], the host's drivers come
    /// first.
    ///
    /// # Errors
    ///
    /// Fails if the driver does not exist or is disabled, or its spec file is invalid.
    pub fn csi_driver(&self, name: &str) -> Result<Driver> {
        let timeout = self.inner.config.timeout;
        if let Some(file) = discovery::find(&self.csi_dirs(), name) {
            return Ok(Driver::new(Plugin::found(name, file.address(name)?, timeout)));
        }
        match self.inner.managed.borrow().get(&full_name(name)).cloned() {
            Some(Managed { name, pid: None, .. }) => Err(Error::Disabled(name)),
            Some(managed) => Ok(Driver::new(Plugin::managed(managed, timeout))),
            None => Err(Error::NotFound(name.to_owned())),
        }
    }

    fn csi_dirs(&self) -> Vec<PathBuf> {
        self.inner.config.dirs.iter().map(|dir| dir.join("csi")).collect()
    }

    /// Returns the enabled managed plugins of `kind`.
    pub fn enabled(&self, kind: Kind) -> Vec<Managed> {
        let all = self.inner.managed.borrow();
        all.values().filter(|it| it.pid.is_some() && it.kinds.contains(&kind)).cloned().collect()
    }

    /// Scans the plugin directories, activating new plugins and dropping removed ones.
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

    /// Calls all plugins of `kind` concurrently with a short timeout, and returns each plugin's name and
    /// result.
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

    /// Runs `call`, or fails immediately if the plugin timed out within the last minute. A hung plugin
    /// therefore delays at most one broadcast per minute.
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

    /// Registers or updates a managed plugin.
    pub fn announce(&self, managed: Managed) {
        if managed.pid.is_none() {
            self.inner.silent.lock().remove(&managed.name);
        }
        self.inner.managed.send_modify(|all| drop(all.insert(managed.name.clone(), managed)));
    }

    /// Unregisters a managed plugin.
    pub fn withdraw(&self, name: &str) {
        self.inner.managed.send_modify(|all| drop(all.remove(name)));
    }

    /// Returns a receiver that is notified when a managed plugin is added, removed or restarted.
    pub fn changes(&self) -> watch::Receiver<impl Send + Sync + use<>> {
        self.inner.managed.subscribe()
    }
}

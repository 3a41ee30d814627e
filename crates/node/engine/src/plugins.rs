//! Managed plugins: packages from a registry that the engine runs alongside containers.
//!
//! ```text
//! install, create ──► disabled ──(enable)──► enabled ──(process exits)──► restarted with backoff
//!      set, upgrade ◄──┘ │  ▲                   │
//!                     (remove) └────(disable)───┘
//! ```
//!
//! Each plugin's record, package and log are stored in `plugins/ID`. The record points to the package and is
//! replaced atomically, so upgrades are all-or-nothing. Unreferenced files are removed when the engine opens.

mod bundle;
mod dir;
mod process;

use crate::context::{Context, blocking, random_id};
use crate::error::{Conflict, Error, Result, parameter, rejected};
use crate::events::Event;
use dir::{PluginDirs, Record, StagedPackage};
use gantry_images::{PluginPackage, ProgressSink, RemotePlugin};
use gantry_model::reference::Reference;
use gantry_plugin::config::{Config, Installed, Layers, Privilege, Settings};
use gantry_plugin::{EmptyResponse, Kind, Plugin};
use parking_lot::Mutex;
use process::Supervisor;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Handle for an engine's managed plugins. Cheap to clone.
#[derive(Clone)]
pub struct ManagedPlugins {
    context: Arc<Context>,
    /// Installed plugins by name.
    all: Arc<Mutex<BTreeMap<String, Arc<Entry>>>>,
}

struct Entry {
    dir: PluginDirs,
    record: Mutex<Record>,
    /// Locked for the duration of each operation on the plugin.
    state: tokio::sync::Mutex<State>,
}

enum State {
    Disabled,
    Enabled(Supervisor),
    Removed,
}

/// A plugin to pull from a registry, with the privileges granted by the user.
#[derive(Debug)]
pub struct PluginSource {
    /// Registry reference of the plugin.
    pub reference: Reference,
    /// The remote plugin, as resolved from the registry.
    pub offer: RemotePlugin,
    /// Host privileges granted by the user.
    pub granted: Vec<Privilege>,
}

impl std::fmt::Debug for ManagedPlugins {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ManagedPlugins").finish_non_exhaustive()
    }
}

impl Entry {
    fn record(&self) -> Record {
        self.record.lock().clone()
    }

    /// Updates the record on disk, then in memory.
    async fn save(&self, change: impl FnOnce(&mut Record)) -> Result<Record> {
        let mut record = self.record();
        change(&mut record);
        let (dir, saved) = (self.dir.clone(), record.clone());
        blocking("saving a plugin", move || dir.write(&saved)).await?;
        self.record.lock().clone_from(&record);
        Ok(record)
    }
}

impl ManagedPlugins {
    /// Loads the plugin records. If an enabled plugin is still running, reconnects to its process. If an
    /// enabled plugin is not running, starts the plugin in the background.
    pub(crate) async fn open(context: Arc<Context>) -> Result<Self> {
        let this = Self { context, all: Arc::default() };
        for (dir, record) in PluginDirs::all(&this.context)? {
            let Some(record) = record else {
                process::clear(&dir).await;
                dir.discard();
                continue;
            };
            dir.tidy(&record);
            let state = match record.plugin.enabled {
                true => State::Enabled(Supervisor::resume(&dir, &record).await),
                false => {
                    // The engine may have crashed while enabling or disabling the plugin.
                    process::clear(&dir).await;
                    this.context.config.plugins.announce(dir.managed(&record, None));
                    State::Disabled
                }
            };
            let name = record.plugin.name.clone();
            let entry = Entry { dir, record: Mutex::new(record), state: state.into() };
            this.all.lock().insert(name, Arc::new(entry));
        }
        Ok(this)
    }

    /// Returns all installed plugins, sorted by name.
    pub fn list(&self) -> Vec<Installed> {
        self.all.lock().values().map(|entry| entry.record().plugin).collect()
    }

    /// Looks up a plugin by name or unique ID prefix.
    ///
    /// # Errors
    ///
    /// Fails if no plugin matches or the prefix is ambiguous.
    pub fn get(&self, reference: &str) -> Result<Installed> {
        Ok(self.find(reference)?.record().plugin)
    }

    /// Returns a plugin's package so that it can be pushed.
    ///
    /// # Errors
    ///
    /// Fails if no plugin matches or the ID prefix is ambiguous.
    pub fn package(&self, reference: &str) -> Result<PluginPackage> {
        let entry = self.find(reference)?;
        Ok(entry.dir.package(&entry.record()))
    }

    fn find(&self, reference: &str) -> Result<Arc<Entry>> {
        let all = self.all.lock();
        if let Some(entry) = all.get(&gantry_plugin::full_name(reference)) {
            return Ok(Arc::clone(entry));
        }
        let mut fitting =
            all.values().filter(|it| !reference.is_empty() && it.dir.id().starts_with(reference));
        match (fitting.next(), fitting.next()) {
            (Some(entry), None) => Ok(Arc::clone(entry)),
            (Some(_), Some(_)) => Err(Error::Ambiguous(reference.to_owned())),
            (None, _) => Err(gantry_plugin::Error::NotFound(reference.to_owned()).into()),
        }
    }

    /// Publishes a plugin event.
    pub fn event(&self, action: &str, name: &str) {
        self.context.publish(Event::local("plugin", action, name).with("name", name));
    }

    /// Creates a plugin from an archive that contains `config.json` and `rootfs/`.
    ///
    /// # Errors
    ///
    /// Fails if the name is in use or contains a digest, the archive or configuration is invalid, or the
    /// plugin cannot be stored.
    pub async fn create(&self, name: &Reference, archive: impl std::io::Read + Send + 'static) -> Result<()> {
        let name = self.free(name)?;
        let draft = StagedPackage::new(&self.context)?;
        let (draft, config) = blocking("creating a plugin", move || {
            let complete = |given: &[u8], layer: gantry_model::digest::Digest| {
                let rootfs = Layers { r#type: "layers".to_owned(), diff_ids: vec![layer.to_string()] };
                let config = Config { rootfs: Some(rootfs), ..Config::parse(given).map_err(rejected)? };
                let operation = "write the plugin configuration".to_owned();
                serde_json::to_vec(&config).map_err(|source| Error::Document { operation, source })
            };
            let config = draft.package.create(archive, complete)?;
            Ok((draft, Config::parse(&config).map_err(rejected)?))
        })
        .await?;
        self.add(name, String::new(), config, draft, "create").await
    }

    /// Downloads a plugin and installs it in the disabled state.
    ///
    /// # Errors
    ///
    /// Fails if the name is in use or contains a digest, the configuration is invalid, required privileges
    /// were not granted, or the plugin cannot be downloaded or stored.
    pub async fn install(
        &self,
        name: &Reference,
        source: PluginSource,
        progress: &dyn ProgressSink,
    ) -> Result<()> {
        let name = self.free(name)?;
        let (draft, config) = self.download(&source, progress).await?;
        self.add(name, source.reference.to_string(), config, draft, "pull").await
    }

    async fn download(
        &self,
        source: &PluginSource,
        progress: &dyn ProgressSink,
    ) -> Result<(StagedPackage, Config)> {
        let config = Config::parse(&source.offer.config).map_err(rejected)?;
        config.check_granted(&source.granted).map_err(rejected)?;
        let draft = StagedPackage::new(&self.context)?;
        source.offer.download(&draft.package, progress).await?;
        Ok((draft, config))
    }

    /// Normalizes a plugin name and checks that it is available.
    fn free(&self, name: &Reference) -> Result<String> {
        if name.digest().is_some() {
            return Err(parameter(format!(
                "a plugin name cannot contain a digest: use --alias to install {name} under another name"
            )));
        }
        let name = name.clone().with_default_tag().familiar();
        // A managed plugin would take the place of a legacy plugin of the same name whenever that one is
        // down.
        let short = name.strip_suffix(":latest").unwrap_or(&name);
        if self.context.config.plugins.known_as(short).is_some() { Err(taken(short)) } else { Ok(name) }
    }

    async fn add(
        &self,
        name: String,
        origin: String,
        config: Config,
        draft: StagedPackage,
        action: &'static str,
    ) -> Result<()> {
        let (id, settings) = (random_id()?, Settings::from_config(&config));
        let plugin = Installed { id, name, enabled: false, settings, plugin_reference: origin, config };
        let (this, record) = (self.clone(), Record { plugin, package: draft.name.clone() });
        blocking("adding a plugin", move || {
            let (dir, name) = (PluginDirs::new(&this.context, &record.plugin.id), record.plugin.name.clone());
            let mut all = this.all.lock();
            if all.contains_key(&name) {
                return Err(taken(&name));
            }
            dir.take(draft).and_then(|()| dir.write(&record)).inspect_err(|_| dir.discard())?;
            this.context.config.plugins.announce(dir.managed(&record, None));
            let entry = Entry { dir, record: Mutex::new(record), state: State::Disabled.into() };
            all.insert(name.clone(), Arc::new(entry));
            this.event(action, &name);
            Ok(())
        })
        .await
    }

    /// Runs an operation in its own task so that the caller cannot cancel it.
    async fn change<F>(&self, reference: &str, change: impl FnOnce(Self, Arc<Entry>) -> F) -> Result<()>
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let task = gantry_task::spawn(change(self.clone(), self.find(reference)?));
        task.await.map_err(|_| Error::Cancelled("changing a plugin"))?
    }

    /// Replaces a disabled plugin's package, keeping its name, ID and user settings.
    ///
    /// # Errors
    ///
    /// Fails if the plugin does not exist or is enabled, required privileges were not granted, or the new
    /// package is invalid or cannot be downloaded or stored.
    pub async fn upgrade(
        &self,
        reference: &str,
        source: PluginSource,
        progress: &dyn ProgressSink,
    ) -> Result<()> {
        let entry = self.find(reference)?;
        drop(disabled(&entry, "upgrade").await?);
        let (draft, config) = self.download(&source, progress).await?;
        self.change(entry.dir.id(), |this, entry| async move {
            let _alone = disabled(&entry, "upgrade").await?;
            let package = draft.name.clone();
            entry.dir.take(draft)?;
            let saved = entry.save(|record| {
                record.package = package;
                record.plugin.settings = record.plugin.settings.upgraded(&record.plugin.config, &config);
                record.plugin.plugin_reference = source.reference.to_string();
                record.plugin.config = config;
            });
            let saved = saved.await;
            let record = entry.record();
            entry.dir.tidy(&record);
            this.context.config.plugins.announce(entry.dir.managed(&record, None));
            saved.map(|_| this.event("pull", &record.plugin.name))
        })
        .await
    }

    /// Atomically updates the settings of a disabled plugin.
    ///
    /// # Errors
    ///
    /// Fails if the plugin does not exist or is enabled, an assignment is invalid, or the record cannot be
    /// saved.
    pub async fn set(&self, reference: &str, assignments: Vec<String>) -> Result<()> {
        self.change(reference, |_, entry| async move {
            let _alone = disabled(&entry, "set").await?;
            let Installed { mut settings, config, .. } = entry.record().plugin;
            assignments.iter().try_for_each(|it| settings.set(&config, it)).map_err(rejected)?;
            entry.save(|record| record.plugin.settings = settings).await.map(drop)
        })
        .await
    }

    /// Starts a plugin and waits up to `timeout` for the plugin to listen on its socket. If the start fails,
    /// the plugin stays disabled.
    ///
    /// # Errors
    ///
    /// Fails if the plugin does not exist, is already enabled, exits or times out, or if the record cannot be
    /// saved.
    pub async fn enable(&self, reference: &str, timeout: Duration) -> Result<()> {
        self.change(reference, |this, entry| async move {
            let mut state = disabled(&entry, "enable").await?;
            let supervisor = Supervisor::start(&entry.dir, &entry.record(), timeout).await?;
            match entry.save(|record| record.plugin.enabled = true).await {
                Ok(record) => {
                    *state = State::Enabled(supervisor);
                    this.event("enable", &record.plugin.name);
                    Ok(())
                }
                Err(error) => {
                    supervisor.stop().await;
                    Err(error)
                }
            }
        })
        .await
    }

    /// Stops a plugin, even if it is in use.
    ///
    /// # Errors
    ///
    /// Fails if the plugin does not exist or is already disabled, or if the record cannot be saved.
    pub async fn disable(&self, reference: &str) -> Result<()> {
        self.change(reference, |this, entry| async move {
            let mut state = entry.state.lock().await;
            if !matches!(*state, State::Enabled(_)) {
                return Err(Conflict::PluginDisabled(entry.record().plugin.name).into());
            }
            let record = entry.save(|record| record.plugin.enabled = false).await?;
            this.stop(&record.plugin.name, std::mem::replace(&mut *state, State::Disabled)).await;
            Ok(())
        })
        .await
    }

    async fn stop(&self, name: &str, state: State) {
        let State::Enabled(supervisor) = state else { return };
        let of_metrics =
            self.context.config.plugins.enabled(Kind::Metrics).into_iter().find(|it| it.name == name);
        if let Some(plugin) = of_metrics.map(|managed| Plugin::managed(managed, Duration::from_secs(2))) {
            // Best effort, since the process is about to be stopped.
            let _ = plugin.call::<EmptyResponse>("MetricsCollector.StopMetrics", &()).await;
        }
        supervisor.stop().await;
        self.event("disable", name);
    }

    /// Removes a plugin and all its files.
    ///
    /// # Errors
    ///
    /// Fails if the plugin does not exist, if it is enabled and `force` is not set, or if its record cannot
    /// be deleted.
    pub async fn remove(&self, reference: &str, force: bool) -> Result<()> {
        self.change(reference, |this, entry| async move {
            let mut state = if force { entry.state.lock().await } else { disabled(&entry, "remove").await? };
            let name = entry.record().plugin.name;
            if matches!(*state, State::Removed) {
                return Ok(());
            }
            entry.dir.forget()?;
            this.stop(&name, std::mem::replace(&mut *state, State::Removed)).await;
            this.context.config.plugins.withdraw(&name);
            this.all.lock().remove(&name);
            entry.dir.discard();
            this.event("remove", &name);
            Ok(())
        })
        .await
    }

    /// Stops all plugins for host shutdown. Enabled plugins restart when the engine is next opened.
    pub async fn halt(&self) {
        let all: Vec<Arc<Entry>> = self.all.lock().values().cloned().collect();
        let halt = async |entry: Arc<Entry>| {
            let state = std::mem::replace(&mut *entry.state.lock().await, State::Disabled);
            self.stop(&entry.record().plugin.name, state).await;
        };
        futures_util::future::join_all(all.into_iter().map(halt)).await;
    }
}

fn taken(name: &str) -> Error {
    Conflict::PluginExists(name.to_owned()).into()
}

/// Locks a plugin's state. Fails unless the plugin is disabled.
async fn disabled<'a>(
    entry: &'a Entry,
    operation: &'static str,
) -> Result<tokio::sync::MutexGuard<'a, State>> {
    let state = entry.state.lock().await;
    let name = entry.record().plugin.name;
    match (&*state, operation) {
        (State::Disabled, _) => Ok(state),
        (State::Removed, _) => Err(gantry_plugin::Error::NotFound(name).into()),
        (State::Enabled(_), "enable") => Err(Conflict::PluginEnabled(name).into()),
        (State::Enabled(_), _) => Err(Conflict::PluginInService { operation, name }.into()),
    }
}

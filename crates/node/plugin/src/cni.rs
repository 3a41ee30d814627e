//! A runtime for the [Container Network Interface] (CNI), versions 0.3.0 to 1.1.0.
//!
//! A [`NetworkList`] names a chain of plugins, which are executables. [`Cni::add`] runs them in order to
//! connect a network namespace, and [`Cni::del`] runs them in reverse. This module stores nothing. To survive
//! a crash, save the [`Attachment`] before `add` and delete it after `del` has succeeded.
//!
//! All calls block. Plugins run in the network namespace of the calling thread.
//!
//! [Container Network Interface]: https://www.cni.dev/docs/spec/

mod config;
mod exec;
mod outcome;

pub use config::{InvalidConfig, NetworkList};
pub use exec::Failure;
use gantry_linux::file_system::FileSystem;
pub use outcome::Outcome;

use config::PluginConfig;
use exec::Operation;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The locations of a node's CNI configuration and plugins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cni {
    /// The directory with `.conflist`, `.conf` and `.json` files.
    pub config_dir: PathBuf,
    /// The directories to search for plugins, in order.
    pub plugin_dirs: Vec<PathBuf>,
    /// The time after which a plugin is killed, together with its process group.
    pub timeout: Duration,
}

impl Default for Cni {
    fn default() -> Self {
        Self {
            config_dir: "/etc/cni/net.d".into(),
            plugin_dirs: vec!["/opt/cni/bin".into(), "/usr/lib/cni".into()],
            timeout: Duration::from_secs(120),
        }
    }
}

/// The connection of a network namespace to a network. `DEL` needs the same values as `ADD`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Attachment {
    /// The network's configuration at the time of `ADD`.
    pub network: NetworkList,
    /// The ID under which plugins record their resources.
    pub container_id: String,
    /// The path of the network namespace.
    pub netns: PathBuf,
    /// The name of the interface to create in the namespace.
    pub interface: String,
    /// The entries of `CNI_ARGS`. `IgnoreUnknown=1` is always added.
    pub args: Vec<(String, String)>,
    /// Capability arguments, such as `portMappings`. Each plugin receives those that it declares.
    pub capabilities: Map<String, Value>,
    /// A file that is locked while a plugin runs, even if the caller dies. The next call waits for the lock,
    /// so `DEL` cannot overtake an orphaned `ADD`. The directory must exist, and the caller removes the file.
    pub lock: PathBuf,
}

/// An error from loading a network or running its plugins.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The configuration directory cannot be listed.
    #[error("failed to read the CNI configuration directory {dir}")]
    Directory {
        /// The configuration directory.
        dir: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// There are no configuration files.
    #[error("no CNI network configuration in {0}. Install a network add-on or create a .conflist file there")]
    NoNetworks(PathBuf),
    /// No configuration file defines the network.
    #[error("CNI network {name:?} not found in {dir}")]
    NotFound {
        /// The requested name.
        name: String,
        /// The configuration directory.
        dir: PathBuf,
    },
    /// No valid file matches, and this one is invalid.
    #[error("no matching CNI network configuration, and {path} is invalid")]
    Config {
        /// The first invalid file.
        path: PathBuf,
        /// What is wrong with the file.
        #[source]
        source: InvalidConfig,
    },
    /// A plugin's executable is missing.
    #[error("CNI network {network}: plugin {plugin} not found in {dirs}. Install it or set --cni-bin-dir")]
    NotInstalled {
        /// The network name.
        network: String,
        /// The plugin's type.
        plugin: String,
        /// The directories that were searched.
        dirs: String,
    },
    /// An argument cannot be encoded in `CNI_ARGS`, which has no escape sequences.
    #[error("CNI network {network}: argument {name} must not contain ';' or '='")]
    Argument {
        /// The network name.
        network: String,
        /// The argument's name.
        name: String,
    },
    /// A plugin call failed.
    #[error("CNI network {network}: plugin {plugin} failed on {operation}")]
    Plugin {
        /// The network name.
        network: String,
        /// The plugin's type.
        plugin: String,
        /// `ADD` or `DEL`.
        operation: &'static str,
        /// The cause.
        #[source]
        source: Failure,
    },
}

impl Cni {
    /// Loads the network from the first valid file, in lexical order.
    ///
    /// # Errors
    ///
    /// Fails if there is no valid file or one of the network's plugins is not installed.
    pub fn default_network(&self) -> Result<NetworkList, Error> {
        self.find(|_| true)?.ok_or_else(|| Error::NoNetworks(self.config_dir.clone()))
    }

    /// Loads the network called `name`.
    ///
    /// # Errors
    ///
    /// Fails if no valid file defines the network or one of its plugins is not installed.
    pub fn network(&self, name: &str) -> Result<NetworkList, Error> {
        let found = self.find(|network| network.name() == name)?;
        found.ok_or_else(|| Error::NotFound { name: name.to_owned(), dir: self.config_dir.clone() })
    }

    /// Connects a namespace to a network.
    ///
    /// # Errors
    ///
    /// Stops at the first plugin that fails. Nothing is rolled back, so the caller must call [`Self::del`].
    pub fn add(&self, attachment: &Attachment) -> Result<Outcome, Error> {
        if let Some((name, _)) = attachment.args.iter().find(|argument| !is_encodable(argument)) {
            return Err(Error::Argument {
                network: attachment.network.name().to_owned(),
                name: name.clone(),
            });
        }
        let mut outcome = None;
        for plugin in attachment.network.plugins() {
            let output = self.call(Operation::Add, attachment, plugin, outcome.as_ref())?;
            let parsed = serde_json::from_slice(&output).map_err(Failure::InvalidResult);
            outcome = Some(parsed.map_err(failed(Operation::Add, attachment, plugin))?);
        }
        Ok(outcome.unwrap_or_default())
    }

    /// Releases what [`Self::add`] has acquired. May be called repeatedly, after a failed or interrupted
    /// `add`, and after the namespace is gone.
    ///
    /// # Errors
    ///
    /// Returns the first error, after calling all plugins.
    pub fn del(&self, attachment: &Attachment, outcome: Option<&Outcome>) -> Result<(), Error> {
        let outcome = outcome.filter(|_| attachment.network.passes_result_to_del());
        let mut failure = None;
        for plugin in attachment.network.plugins().iter().rev() {
            let result = self.call(Operation::Del, attachment, plugin, outcome);
            failure = failure.or(result.err());
        }
        failure.map_or(Ok(()), Err)
    }

    fn find(&self, is_wanted: impl Fn(&NetworkList) -> bool) -> Result<Option<NetworkList>, Error> {
        let files = config::files(&self.config_dir, &["conflist", "conf", "json"]);
        let mut invalid = None;
        for path in files.map_err(|source| Error::Directory { dir: self.config_dir.clone(), source })? {
            match NetworkList::load(&path) {
                Ok(network) if is_wanted(&network) => {
                    for name in network.plugins().iter().flat_map(PluginConfig::executables) {
                        self.executable(&network, name)?;
                    }
                    return Ok(Some(network));
                }
                Ok(_) => {}
                Err(source) => invalid = invalid.or(Some(Error::Config { path, source })),
            }
        }
        invalid.map_or(Ok(None), Err)
    }

    fn executable(&self, network: &NetworkList, name: &str) -> Result<PathBuf, Error> {
        let is_executable = |path: &PathBuf| {
            path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
        };
        let found = self.plugin_dirs.iter().map(|dir| dir.join(name)).find(is_executable);
        found.ok_or_else(|| Error::NotInstalled {
            network: network.name().to_owned(),
            plugin: name.to_owned(),
            dirs: self.search_path(),
        })
    }

    fn search_path(&self) -> String {
        self.plugin_dirs.iter().map(|dir| dir.to_string_lossy()).collect::<Vec<_>>().join(":")
    }

    /// Runs one plugin and returns its standard output.
    fn call(
        &self,
        operation: Operation,
        attachment: &Attachment,
        plugin: &PluginConfig,
        previous: Option<&Outcome>,
    ) -> Result<Vec<u8>, Error> {
        let Attachment { network, netns, .. } = attachment;
        // Plugins accept an empty path on DEL, but some reject a file that is no longer a namespace.
        let is_gone = operation == Operation::Del && !is_namespace(netns);
        let mut args = "IgnoreUnknown=1".to_owned();
        for (name, value) in attachment.args.iter().filter(|argument| is_encodable(argument)) {
            args.push_str(&format!(";{name}={value}"));
        }
        let mut command = Command::new(self.executable(network, &plugin.kind)?);
        command
            .env("CNI_COMMAND", operation.name())
            .env("CNI_CONTAINERID", &attachment.container_id)
            .env("CNI_NETNS", if is_gone { Path::new("") } else { netns.as_path() })
            .env("CNI_IFNAME", &attachment.interface)
            .env("CNI_ARGS", args)
            .env("CNI_PATH", self.search_path());
        let request = network.request(plugin, &attachment.capabilities, previous).to_string();
        exec::run(command, operation, request.as_bytes(), &attachment.lock, self.timeout)
            .map_err(failed(operation, attachment, plugin))
    }
}

fn failed(
    operation: Operation,
    attachment: &Attachment,
    plugin: &PluginConfig,
) -> impl FnOnce(Failure) -> Error {
    let (network, plugin) = (attachment.network.name().to_owned(), plugin.kind.clone());
    move |source| Error::Plugin { network, plugin, operation: operation.name(), source }
}

fn is_encodable((name, value): &(String, String)) -> bool {
    !name.contains([';', '=', '\0']) && !value.contains([';', '=', '\0'])
}

fn is_namespace(path: &Path) -> bool {
    matches!(FileSystem::from_path(path), Ok(FileSystem::Nsfs))
}

#[cfg(test)]
mod tests;

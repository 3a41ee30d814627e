//! Daemon selection. As in the Docker CLI, the order of precedence is `--context`, `-H`, `GANTRY_HOST`,
//! `DOCKER_HOST`, `DOCKER_CONTEXT`, `connect`, `context use` and the default socket.

pub mod archive;
pub mod store;

use crate::auth::ConfigFile;
use crate::error::{Error, Result};
use crate::host::{self, Host, TlsFlags};
use crate::name::{self, Name};
use std::path::{Path, PathBuf};
use store::{Entry, Store, TlsFiles};

/// Name of the default context, which is defined by flags and environment variables rather than stored on
/// disk.
pub const DEFAULT: &str = "default";
/// The `config.json` key that holds the current context's name.
pub const CURRENT_CONTEXT_KEY: &str = "currentContext";
/// The file with the context of `gantry connect`. It is separate from [`CURRENT_CONTEXT_KEY`], so that the
/// Docker commands on a laptop do not start going to a production server.
const CONNECTED_FILE: &str = "gantry-context";
/// Default address of the Docker daemon.
const DOCKER_SOCKET: &str = "unix:///var/run/docker.sock";

/// Connection options from flags and environment variables.
#[derive(Debug, Clone, Default)]
pub struct EndpointOptions {
    /// Directory that contains `config.json` and the context store.
    pub config_dir: PathBuf,
    /// Value of `--context`.
    pub context_flag: Option<String>,
    /// Value of `DOCKER_CONTEXT`.
    pub context_variable: Option<String>,
    /// Daemon address from `-H`, `GANTRY_HOST` or `DOCKER_HOST`.
    pub address: Option<String>,
    /// TLS options of the default context.
    pub tls: TlsFlags,
}

impl EndpointOptions {
    /// Returns the user's context store.
    pub fn store(&self) -> Store {
        Store::new(&self.config_dir)
    }

    /// Returns the name of the current context.
    pub fn current(&self) -> String {
        let configured = || match ConfigFile::read(&self.config_dir) {
            Ok(config) => config.setting(CURRENT_CONTEXT_KEY).map(str::to_owned),
            Err(error) => {
                eprintln!("WARNING: {}", error.sentence());
                None
            }
        };
        let named = match (&self.context_flag, &self.address) {
            (Some(name), _) => Some(name.clone()),
            (None, Some(_)) => None,
            (None, None) => self.context_variable.clone().or_else(|| self.connected()).or_else(configured),
        };
        named.unwrap_or_else(|| DEFAULT.to_owned())
    }

    /// Returns the context that `gantry connect` has chosen, unless something overrides it.
    pub fn connected(&self) -> Option<String> {
        let is_overridden =
            self.context_flag.is_some() || self.address.is_some() || self.context_variable.is_some();
        self.saved_connection().filter(|_| !is_overridden && name::get() == Name::Gantry)
    }

    /// Returns the context that `gantry connect` has chosen.
    pub fn saved_connection(&self) -> Option<String> {
        std::fs::read_to_string(self.config_dir.join(CONNECTED_FILE)).ok().filter(|it| !it.is_empty())
    }

    /// Sets or clears the context of `gantry connect`.
    pub fn set_connected(&self, name: Option<&str>) -> Result<()> {
        if self.saved_connection().as_deref() == name {
            return Ok(());
        }
        crate::auth::replace(&self.config_dir.join(CONNECTED_FILE), name.unwrap_or_default().as_bytes())
    }

    /// Returns the daemon address of the default context. Uses the first of these that applies:
    ///
    /// 1. The explicitly configured address.
    /// 2. The user's rootless socket, if that socket exists.
    /// 3. Docker's socket, if the CLI was invoked as `docker` and Gantry's system socket does not exist.
    /// 4. Gantry's system socket.
    pub fn default_address(&self) -> String {
        let exists = |address: &str| Path::new(address.trim_start_matches("unix://")).exists();
        let is_dockers = || name::get() == Name::Docker && !exists(host::DEFAULT);
        let own = std::env::var("XDG_RUNTIME_DIR").ok().map(|dir| format!("unix://{dir}/gantry.sock"));
        self.address
            .clone()
            .or(own.filter(|address| exists(address)))
            .unwrap_or_else(|| if is_dockers() { DOCKER_SOCKET } else { host::DEFAULT }.to_owned())
    }

    /// Returns the daemon address of the context `name`.
    pub fn host(&self, name: &str) -> Result<Host> {
        if name == DEFAULT {
            return Host::parse(&self.default_address(), &self.tls);
        }
        let store = self.store();
        let entry = store.read(name)?;
        let is_secure = entry.skips_verification() || entry.has_material();
        let tls = TlsFlags {
            tls: is_secure,
            verify: is_secure && !entry.skips_verification(),
            dir: Some(store.tls_dir(name).join(store::ENDPOINT)),
            ..TlsFlags::default()
        };
        match entry.address() {
            "" => Err(Error::invalid(format!("context {name:?} has no daemon address"))),
            address => Host::parse(address, &tls),
        }
    }

    /// Loads the context `name` with its TLS files. Also works for the default context, which is not stored
    /// on disk.
    pub fn entry(&self, name: &str) -> Result<Entry> {
        if name != DEFAULT {
            return self.store().read(name);
        }
        let tls = self.tls.material();
        let material =
            tls.as_ref().map(|tls| TlsFiles { ca: tls.ca.clone(), identity: tls.identity.clone() });
        let mut entry = Entry::new(DEFAULT);
        entry.point_at(
            &self.default_address(),
            tls.is_some_and(|tls| !tls.verify),
            &material.unwrap_or_default(),
        )?;
        Ok(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flag_goes_before_the_address_and_that_before_the_variable_and_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let mut choice = EndpointOptions { config_dir: dir.path().to_owned(), ..EndpointOptions::default() };
        assert_eq!(choice.current(), DEFAULT);
        ConfigFile::read(dir.path()).unwrap().set(CURRENT_CONTEXT_KEY, Some("file")).unwrap();
        assert_eq!(choice.current(), "file");
        choice.set_connected(Some("server")).unwrap();
        assert_eq!(choice.current(), "server");
        choice.context_variable = Some("variable".into());
        assert_eq!(choice.current(), "variable");
        choice.address = Some("unix:///x".into());
        assert_eq!(choice.current(), DEFAULT);
        choice.context_flag = Some("flag".into());
        assert_eq!(choice.current(), "flag");
    }
}

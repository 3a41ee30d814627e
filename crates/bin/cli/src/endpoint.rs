//! The choice of the daemon. The first of these decides, as with Docker's client: `--context`, `-H`, GANTRY_HOST, DOCKER_HOST,
//! DOCKER_CONTEXT, `context use`, the usual socket.

pub mod archive;
pub mod store;

use crate::auth::ConfigFile;
use crate::error::{Error, Result};
use crate::host::{self, Host, TlsFlags};
use crate::name::{self, Name};
use std::path::{Path, PathBuf};
use store::{Entry, Store, TlsFiles};

/// The context that no file holds: flags and variables describe it.
pub const DEFAULT: &str = "default";
/// The setting in config.json that names the context in use.
pub const CURRENT_CONTEXT_KEY: &str = "currentContext";
/// Where Docker's daemon listens.
const DOCKER_SOCKET: &str = "unix:///var/run/docker.sock";

/// What flags and variables say.
#[derive(Debug, Clone, Default)]
pub struct EndpointOptions {
    /// Folder of config.json and of the contexts.
    pub config_dir: PathBuf,
    /// `--context`.
    pub context_flag: Option<String>,
    /// DOCKER_CONTEXT.
    pub context_variable: Option<String>,
    /// `-H`, or a variable for it.
    pub address: Option<String>,
    /// TLS for that address.
    pub tls: TlsFlags,
}

impl EndpointOptions {
    /// The user's contexts.
    pub fn store(&self) -> Store {
        Store::new(&self.config_dir)
    }

    /// The name of the context in use.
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
            (None, None) => self.context_variable.clone().or_else(configured),
        };
        named.unwrap_or_else(|| DEFAULT.to_owned())
    }

    /// The address of the default context. A daemon of the user's own goes first. As `docker`, the client serves Docker's daemon on a machine without Gantry's.
    pub fn default_address(&self) -> String {
        let exists = |address: &str| Path::new(address.trim_start_matches("unix://")).exists();
        let is_dockers = || name::get() == Name::Docker && !exists(host::DEFAULT);
        let own = std::env::var("XDG_RUNTIME_DIR").ok().map(|dir| format!("unix://{dir}/gantry.sock"));
        self.address
            .clone()
            .or(own.filter(|address| exists(address)))
            .unwrap_or_else(|| if is_dockers() { DOCKER_SOCKET } else { host::DEFAULT }.to_owned())
    }

    /// The daemon of a context.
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
            "" => Err(Error::invalid(format!("context {name:?} names no daemon"))),
            address => Host::parse(address, &tls),
        }
    }

    /// A context with all its files, also the default one.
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
        choice.context_variable = Some("variable".into());
        assert_eq!(choice.current(), "variable");
        choice.address = Some("unix:///x".into());
        assert_eq!(choice.current(), DEFAULT);
        choice.context_flag = Some("flag".into());
        assert_eq!(choice.current(), "flag");
    }
}

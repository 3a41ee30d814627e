//! Settings for ACME DNS-01 challenges. They hold the path of the TSIG key, never the key.

use super::{SettingsError, bad};
use gantry_controllers::acme::dns::{DnsSolver, PORT, Provider, check_key_file};
use gantry_model::duration;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

const DEFAULT_PROPAGATION_TIMEOUT: Duration = Duration::from_secs(120);

/// The `acme-dns-*` settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AcmeDnsSettings {
    server: Option<String>,
    key_file: Option<PathBuf>,
    hook: Option<PathBuf>,
    resolvers: Vec<SocketAddr>,
    propagation_timeout: Option<Duration>,
}

impl AcmeDnsSettings {
    /// Applies one setting. Returns `false` if `name` is not one of these settings.
    pub(super) fn apply(&mut self, name: &str, value: &str) -> Result<bool, SettingsError> {
        let expected = |what| bad(name, value, what);
        match name {
            "acme-dns-server" => {
                self.server = Some(host_and_port(value).ok_or_else(|| expected("HOST[:PORT]"))?)
            }
            "acme-dns-key-file" => self.key_file = Some(value.into()),
            "acme-dns-hook" if value.starts_with('/') => self.hook = Some(value.into()),
            "acme-dns-hook" => return Err(expected("an absolute path")),
            "acme-dns-resolvers" => self.resolvers.push(address(value).ok_or_else(|| expected("IP[:PORT]"))?),
            "acme-dns-propagation-timeout" => {
                let timeout = duration::parse(value).map_err(|_| expected("a duration such as 5m"))?;
                self.propagation_timeout = Some(timeout);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Checks that the settings are either absent or describe one usable provider.
    pub(super) fn check(&self, email: Option<&str>) -> Result<(), SettingsError> {
        match (&self.server, &self.key_file, &self.hook) {
            _ if *self == Self::default() => Ok(()),
            _ if email.is_none() => Err(SettingsError::AcmeDns("the acme-dns-* settings require acme-email")),
            (Some(_), Some(key_file), None) => Ok(check_key_file(key_file)?),
            (None, None, Some(_)) => Ok(()),
            _ => Err(SettingsError::AcmeDns(
                "set either acme-dns-server and acme-dns-key-file, or acme-dns-hook",
            )),
        }
    }

    /// Returns the solver, or `None` if no DNS provider is configured.
    pub fn solver(&self) -> Option<DnsSolver> {
        let provider = match &self.hook {
            Some(hook) => Provider::Hook(hook.clone()),
            None => Provider::Rfc2136 { server: self.server.clone()?, key_file: self.key_file.clone()? },
        };
        let propagation_timeout = self.propagation_timeout.unwrap_or(DEFAULT_PROPAGATION_TIMEOUT);
        Some(DnsSolver { provider, resolvers: self.resolvers.clone(), propagation_timeout })
    }
}

fn address(value: &str) -> Option<SocketAddr> {
    value.parse().or_else(|_| value.parse().map(|ip| SocketAddr::new(ip, PORT))).ok()
}

fn host_and_port(value: &str) -> Option<String> {
    if let Some(address) = address(value) {
        return Some(address.to_string());
    }
    let (host, port) = match value.split_once(':') {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (value, PORT),
    };
    (!host.is_empty()).then(|| format!("{host}:{port}"))
}

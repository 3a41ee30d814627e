//! The tokens with which this client says who it is: one from a variable, or the session that it has at a daemon.

use crate::error::Result;
use crate::host::Host;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The variable with a token, for programs.
pub const TOKEN_VARIABLE: &str = "GANTRY_TOKEN";

/// config.json is no place for them: Docker's client would rewrite it, and Compose hands it to containers.
fn file(config_dir: &Path) -> PathBuf {
    config_dir.join("gantry-sessions.json")
}

/// A file that can't be read has no sessions. The next log-in replaces it.
fn all(config_dir: &Path) -> BTreeMap<String, String> {
    std::fs::read(file(config_dir))
        .ok()
        .and_then(|bytes| serde_json::from_slice(&bytes).ok())
        .unwrap_or_default()
}

/// The token of the variable.
pub fn of_variable() -> Option<String> {
    std::env::var(TOKEN_VARIABLE).ok().map(|token| token.trim().to_owned()).filter(|token| !token.is_empty())
}

/// The session at a daemon.
pub fn get(config_dir: &Path, host: &Host) -> Option<String> {
    all(config_dir).remove(&host.to_string())
}

/// Keeps the session at a daemon, or forgets it.
pub fn set(config_dir: &Path, host: &Host, token: Option<&str>) -> Result<()> {
    let mut all = all(config_dir);
    match token {
        Some(token) => all.insert(host.to_string(), token.to_owned()),
        None => all.remove(&host.to_string()),
    };
    crate::auth::replace(&file(config_dir), &serde_json::to_vec_pretty(&all).unwrap_or_default())
}

/// The token for the requests to a daemon.
pub fn token(config_dir: &Path, host: &Host) -> Result<Option<String>> {
    let is_unchecked = matches!(host, Host::Tcp { tls, .. } if !tls.as_ref().is_some_and(|tls| tls.verify));
    match of_variable() {
        // The daemon would ignore it, and this client would be root without knowing.
        Some(token) if !token.starts_with(gantry_rbac::api::TOKEN_PREFIX) => {
            Err(crate::error::Error::invalid(format!(
                "{TOKEN_VARIABLE} holds no token: `gantry token create` prints one"
            )))
        }
        Some(token) => Ok(Some(token)),
        None => Ok(get(config_dir, host).filter(|_| !is_unchecked)),
    }
}

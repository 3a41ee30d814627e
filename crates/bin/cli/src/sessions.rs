//! Daemon authentication tokens, taken from the environment or from a saved login session.

use crate::error::Result;
use crate::host::Host;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The environment variable that supplies a token, intended for automation.
pub const TOKEN_VARIABLE: &str = "GANTRY_TOKEN";

/// Returns the path of the session file. Sessions are not stored in `config.json`, because the Docker CLI
/// rewrites that file and Compose passes it to containers.
fn file(config_dir: &Path) -> PathBuf {
    config_dir.join("gantry-sessions.json")
}

/// Reads all saved sessions. If the session file is unreadable, returns an empty map. The next login then
/// overwrites the file.
fn all(config_dir: &Path) -> BTreeMap<String, String> {
    std::fs::read(file(config_dir))
        .ok()
        .and_then(|bytes| serde_json::from_slice(&bytes).ok())
        .unwrap_or_default()
}

/// Returns the token from [`TOKEN_VARIABLE`], if set.
pub fn of_variable() -> Option<String> {
    std::env::var(TOKEN_VARIABLE).ok().map(|token| token.trim().to_owned()).filter(|token| !token.is_empty())
}

/// Returns the saved session token for `host`.
pub fn get(config_dir: &Path, host: &Host) -> Option<String> {
    all(config_dir).remove(&host.to_string())
}

/// Saves the session token for `host`, or removes it if `token` is `None`.
pub fn set(config_dir: &Path, host: &Host, token: Option<&str>) -> Result<()> {
    let mut all = all(config_dir);
    match token {
        Some(token) => all.insert(host.to_string(), token.to_owned()),
        None => all.remove(&host.to_string()),
    };
    crate::auth::replace(&file(config_dir), &serde_json::to_vec_pretty(&all).unwrap_or_default())
}

/// Returns the token to send to `host`. If `GANTRY_TOKEN` is set, uses that variable. If not, uses the saved
/// session token. For a TCP host, the saved token is used only if the client verifies the daemon's
/// certificate.
pub fn token(config_dir: &Path, host: &Host) -> Result<Option<String>> {
    let is_unchecked = matches!(host, Host::Tcp { tls, .. } if !tls.as_ref().is_some_and(|tls| tls.verify));
    match of_variable() {
        // The daemon would ignore a malformed token, and the client could unknowingly act as root.
        Some(token) if !token.starts_with(gantry_rbac::api::TOKEN_PREFIX) => {
            Err(crate::error::Error::invalid(format!(
                "the value of {TOKEN_VARIABLE} is not a valid token. To create a token, run `gantry token \
                 create`"
            )))
        }
        Some(token) => Ok(Some(token)),
        None => Ok(get(config_dir, host).filter(|_| !is_unchecked)),
    }
}

//! Connections to other registries: the upstream of a pull-through cache, and the replicas of an origin
//! registry.

use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use gantry_images::client::{ClientError, Peer};
use gantry_images::{Registries, RegistryAuth};
use gantry_model::error::chain;
use gantry_model::reference::{Reference, registry_at, valid_path};

use crate::problem::Problem;
use crate::repository::Name;

type Result<T> = std::result::Result<T, Problem>;

/// How long the connections and the token for a remote repository are reused. If the credentials change, the
/// new credentials take effect after this time.
const PEER_TTL: Duration = Duration::from_secs(60);

/// The host of another registry, with an optional repository path prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remote {
    host: String,
    prefix: Option<String>,
}

impl Remote {
    /// Parses `[https://]HOST[:PORT][/PATH]`. Returns `None` if the host or path is invalid.
    pub fn parse(text: &str) -> Option<Remote> {
        let text = text.strip_prefix("https://").unwrap_or(text).trim_end_matches('/');
        let (host, prefix) = text.split_once('/').map_or((text, None), |(host, path)| (host, Some(path)));
        let host = registry_at(host);
        // In a reference, a first component without a dot or port is a Docker Hub namespace.
        let is_host = Reference::parse(&format!("{host}/a/b")).is_ok_and(|sample| sample.path() == "a/b");
        (is_host && prefix.is_none_or(valid_path))
            .then(|| Remote { host: host.to_owned(), prefix: prefix.map(str::to_owned) })
    }
}

impl fmt::Display for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.host)?;
        self.prefix.iter().try_for_each(|prefix| write!(f, "/{prefix}"))
    }
}

/// Client settings for connections to other registries.
#[derive(Clone, Debug, Default)]
pub struct RemoteConfig {
    /// Trusted CAs, proxies and insecure registries.
    pub registries: Arc<Registries>,
    /// Path of a credentials file in the format that `docker login` writes.
    pub credentials: Option<PathBuf>,
}

/// The credentials in Docker's `config.json`.
#[derive(serde::Deserialize)]
struct DockerConfigFile {
    auths: HashMap<String, RegistryAuth>,
}

impl RemoteConfig {
    /// Reads the credentials for `remote` from the credentials file, if any.
    pub(crate) fn auth(&self, remote: &Remote) -> Result<Option<RegistryAuth>> {
        let Some(path) = &self.credentials else { return Ok(None) };
        let failed = |reason| {
            Problem::Storage(format!("failed to read the credentials in {}: {reason}", path.display()).into())
        };
        let text = std::fs::read(path).map_err(|error| failed(error.to_string()))?;
        // The parser's error message could contain a password.
        let logins: DockerConfigFile = serde_json::from_slice(&text).map_err(|_| {
            failed("expected JSON with an `auths` field, as in Docker's config.json".to_owned())
        })?;
        let mut logins = logins.auths.into_iter();
        Ok(logins
            .find(|(address, auth)| registry_at(address) == remote.host && !auth.is_empty())
            .map(|it| it.1))
    }
}

/// Whether a remote registry is this registry's upstream or one of its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Relation {
    Upstream,
    Replica,
}

/// A client for a remote registry, with cached per-repository sessions.
#[derive(Debug)]
pub(crate) struct RemoteClient {
    pub remote: Remote,
    relation: Relation,
    config: RemoteConfig,
    peers: Mutex<HashMap<Name, (Peer, Instant)>>,
}

impl RemoteClient {
    /// Creates a client. Fails early if the credentials file is unreadable.
    pub fn new(remote: Remote, relation: Relation, config: RemoteConfig) -> Result<RemoteClient> {
        config.auth(&remote)?;
        Ok(RemoteClient { remote, relation, config, peers: Mutex::default() })
    }

    fn peers(&self) -> MutexGuard<'_, HashMap<Name, (Peer, Instant)>> {
        let mut peers = self.peers.lock();
        peers.retain(|_, (_, opened)| opened.elapsed() < PEER_TTL);
        peers
    }

    /// Returns a session for the remote's repository `name`.
    pub async fn peer(&self, name: &Name) -> Result<Peer> {
        if let Some((peer, _)) = self.peers().get(name) {
            return Ok(peer.clone());
        }
        let reference = Reference::parse(&format!("{}/{}", self.remote, name.as_str()));
        let (reference, auth) =
            (reference.map_err(|_| Problem::NameInvalid)?, self.config.auth(&self.remote)?);
        let peer = match self.relation {
            Relation::Upstream => Peer::source(&reference, auth, &self.config.registries).await,
            Relation::Replica => Peer::target(&reference, auth, &self.config.registries).await,
        };
        let peer = peer.map_err(|error| self.failed(error))?;
        self.peers().insert(name.clone(), (peer.clone(), Instant::now()));
        Ok(peer)
    }

    /// Converts a client error into a [`Problem`] that names the remote.
    pub fn failed(&self, error: ClientError) -> Problem {
        let who = match self.relation {
            Relation::Upstream => "the upstream registry",
            Relation::Replica => "the replica",
        };
        let (remote, cause) = (&self.remote, chain(&error));
        match error {
            ClientError::Denied { .. } | ClientError::Login { .. } => {
                Problem::Denied(format!("{who} {remote} rejected the request: {cause}"))
            }
            _ if error.status().is_some_and(|status| status.is_client_error() && status != 429) => {
                Problem::Denied(format!("{who} {remote} rejected the request: {cause}"))
            }
            _ => Problem::Waiting(format!("{who} {remote} is unavailable: {cause}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remote_is_a_host_and_maybe_a_path() {
        let shown = |text| Remote::parse(text).map(|remote| remote.to_string());
        assert_eq!(shown("https://registry-1.docker.io/").as_deref(), Some("docker.io"));
        assert_eq!(shown("other:5000/team/copies").as_deref(), Some("other:5000/team/copies"));
        for wrong in ["", "other", "http://other.example", "anna:geheim@other.example", "other.example/Team"]
        {
            assert_eq!(shown(wrong), None, "{wrong}");
        }
    }
}

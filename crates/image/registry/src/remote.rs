//! A remote is another registry: the upstream of a cache, or a replica.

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

/// How long the connections and the token for a repository are used. Changed credentials count after that.
const PEER_TTL: Duration = Duration::from_secs(60);

/// The address of another registry, and a path that its names of repositories begin with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remote {
    host: String,
    prefix: Option<String>,
}

impl Remote {
    /// Reads `[https://]HOST[:PORT][/PATH]`.
    pub fn parse(text: &str) -> Option<Remote> {
        let text = text.strip_prefix("https://").unwrap_or(text).trim_end_matches('/');
        let (host, prefix) = text.split_once('/').map_or((text, None), |(host, path)| (host, Some(path)));
        let host = registry_at(host);
        // In a reference, a first word without a dot and a port is a user of Docker Hub.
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

/// How other registries are reached.
#[derive(Clone, Debug, Default)]
pub struct RemoteConfig {
    /// Authorities, proxies, and registries without TLS.
    pub registries: Arc<Registries>,
    /// A file with credentials, as `docker login` writes it.
    pub credentials: Option<PathBuf>,
}

/// What `docker login` writes.
#[derive(serde::Deserialize)]
struct DockerConfigFile {
    auths: HashMap<String, RegistryAuth>,
}

impl RemoteConfig {
    /// The credentials for a registry, if the file has some.
    pub(crate) fn auth(&self, remote: &Remote) -> Result<Option<RegistryAuth>> {
        let Some(path) = &self.credentials else { return Ok(None) };
        let failed =
            |reason| Problem::Storage(format!("read the credentials in {}: {reason}", path.display()).into());
        let text = std::fs::read(path).map_err(|error| failed(error.to_string()))?;
        // The parser's message could repeat a password.
        let logins: DockerConfigFile = serde_json::from_slice(&text).map_err(|_| {
            failed("JSON with the member `auths` is expected, as in Docker's config.json".to_owned())
        })?;
        let mut logins = logins.auths.into_iter();
        Ok(logins
            .find(|(address, auth)| registry_at(address) == remote.host && !auth.is_empty())
            .map(|it| it.1))
    }
}

/// What a remote is to this registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Relation {
    Upstream,
    Replica,
}

/// The way to the repositories of a remote.
#[derive(Debug)]
pub(crate) struct RemoteClient {
    pub remote: Remote,
    relation: Relation,
    config: RemoteConfig,
    peers: Mutex<HashMap<Name, (Peer, Instant)>>,
}

impl RemoteClient {
    /// Refuses credentials that can't be read.
    pub fn new(remote: Remote, relation: Relation, config: RemoteConfig) -> Result<RemoteClient> {
        config.auth(&remote)?;
        Ok(RemoteClient { remote, relation, config, peers: Mutex::default() })
    }

    fn peers(&self) -> MutexGuard<'_, HashMap<Name, (Peer, Instant)>> {
        let mut peers = self.peers.lock();
        peers.retain(|_, (_, opened)| opened.elapsed() < PEER_TTL);
        peers
    }

    /// The remote's repository of this name.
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

    /// Says who has failed.
    pub fn failed(&self, error: ClientError) -> Problem {
        let who = match self.relation {
            Relation::Upstream => "the upstream registry",
            Relation::Replica => "the replica",
        };
        let (remote, cause) = (&self.remote, chain(&error));
        match error {
            ClientError::Denied { .. } | ClientError::Login { .. } => {
                Problem::Denied(format!("{who} {remote} has refused: {cause}"))
            }
            _ if error.status().is_some_and(|status| status.is_client_error() && status != 429) => {
                Problem::Denied(format!("{who} {remote} has refused: {cause}"))
            }
            _ => Problem::Waiting(format!("the registry waits for {who} {remote}: {cause}")),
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

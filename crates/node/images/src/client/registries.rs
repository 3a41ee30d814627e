//! Registry connection settings: insecure registries, private CAs, Docker Hub mirrors and proxies.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use gantry_http_client::{Config, Endpoint, Security};
use gantry_model::reference::DEFAULT_DOMAIN;

/// Docker Hub's API host, which differs from the domain in image references.
const HUB: &str = "registry-1.docker.io";

/// This node's settings for connecting to registries.
#[derive(Clone, Debug, Default)]
pub struct Registries {
    /// Proxies, certificates and timeouts.
    pub http: Config,
    /// Mirrors to try, in order, before Docker Hub.
    pub mirrors: Vec<Mirror>,
    /// Executables of Docker's credential helpers by registry host. Only pulls for tasks use them.
    pub credential_helpers: std::collections::BTreeMap<String, PathBuf>,
    /// Path of the signature policy file.
    pub signature_policy: Option<PathBuf>,
    /// Channel that is notified of each pull rejected by the signature policy.
    pub refusals: Option<tokio::sync::mpsc::Sender<Refusal>>,
    /// Whether untrusted tenants can choose which registry the daemon contacts. A malicious registry could
    /// name a host-internal service as its token server (SSRF). When this flag is set, a token server that
    /// uses plain HTTP must therefore have the same origin as the registry.
    pub has_tenants: Arc<AtomicBool>,
}

/// A pull that the signature policy rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The image's name.
    pub image: String,
    /// The error message returned to the client.
    pub reason: String,
}

/// A Docker Hub mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mirror {
    host: String,
    plain: bool,
}

/// An invalid mirror URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MirrorError {
    /// The scheme is neither `http` nor `https`.
    #[error("invalid registry mirror {0:?}: expected http://HOST[:PORT] or https://HOST[:PORT]")]
    Scheme(String),
    /// The host is invalid, or the URL includes credentials, a path or a query.
    #[error(
        "invalid registry mirror {0:?}: expected only a host and port, without credentials, path or query"
    )]
    Rest(String),
}

impl Mirror {
    /// Parses `http[s]://host[:port][/]`, as in Docker's `registry-mirrors`.
    ///
    /// # Errors
    ///
    /// Fails if the scheme or host is invalid, or the URL includes credentials, a path, a query or a
    /// fragment.
    pub fn parse(text: &str) -> Result<Mirror, MirrorError> {
        let (plain, rest) = match (text.strip_prefix("http://"), text.strip_prefix("https://")) {
            (Some(rest), _) => (true, rest),
            (_, Some(rest)) => (false, rest),
            _ => return Err(MirrorError::Scheme(without_user(text).to_owned())),
        };
        let host = rest.strip_suffix('/').unwrap_or(rest);
        let valid = host.parse::<http::uri::Authority>().is_ok_and(|found| !found.host().is_empty());
        if !valid || host.contains(['/', '?', '#', '@']) {
            return Err(MirrorError::Rest(without_user(rest).to_owned()));
        }
        Ok(Mirror { host: host.to_owned(), plain })
    }
}

/// Strips credentials from a URL so that they do not appear in messages.
fn without_user(text: &str) -> &str {
    text.rsplit_once('@').map_or(text, |(_, rest)| rest)
}

impl std::fmt::Display for Mirror {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}://{}/", if self.plain { "http" } else { "https" }, self.host)
    }
}

impl Registries {
    /// Returns the endpoint of the registry for `domain`, ignoring mirrors.
    pub(crate) fn origin(&self, domain: &str) -> Endpoint {
        let host = if domain == DEFAULT_DOMAIN { HUB } else { domain };
        let security =
            if self.http.insecure.names(domain) { Security::Unverified } else { self.http.security(host) };
        Endpoint { host: host.to_owned(), security }
    }

    /// Returns whether pulls from `domain` try a mirror first.
    pub fn has_mirror(&self, domain: &str) -> bool {
        !self.before(domain).is_empty()
    }

    /// Returns the mirrors to try before the registry for `domain`.
    pub(crate) fn before(&self, domain: &str) -> Vec<Endpoint> {
        let mirrors = self.mirrors.iter().filter(|_| domain == DEFAULT_DOMAIN);
        let endpoint = |mirror: &Mirror| Endpoint {
            host: mirror.host.clone(),
            security: match mirror.plain {
                true => Security::Plain,
                false => self.origin(&mirror.host).security,
            },
        };
        mirrors.map(endpoint).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirrors_are_addresses_only() {
        let mirror = Mirror::parse("https://mirror.example:5000/").expect("mirror");
        assert_eq!(mirror.to_string(), "https://mirror.example:5000/");
        for wrong in ["mirror.example", "ftp://mirror.example", "https://m/path", "https://m?x=1", "http://"]
        {
            assert!(Mirror::parse(wrong).is_err(), "{wrong}");
        }
        let error = Mirror::parse("https://user:geheim@mirror.example").expect_err("user").to_string();
        assert!(!error.contains("geheim") && error.contains("mirror.example"), "{error}");
    }

    #[test]
    fn only_docker_hub_has_mirrors() {
        let mirrors = ["http://one:5000", "https://two", "https://three"]
            .map(|text| Mirror::parse(text).expect("mirror"));
        let http = Config { insecure: gantry_http_client::InsecureHosts::new(["two"]), ..Config::default() };
        let registries = Registries { mirrors: mirrors.to_vec(), http, ..Registries::default() };
        let before = registries.before("docker.io");
        let found: Vec<_> = before.iter().map(|found| (found.host.as_str(), found.security)).collect();
        let expected =
            [("one:5000", Security::Plain), ("two", Security::Unverified), ("three", Security::Verified)];
        assert_eq!(found, expected);
        assert!(registries.before("quay.io").is_empty());
        assert_eq!(registries.origin("docker.io").host, HUB);
    }

    #[test]
    fn a_ca_for_loopback_asks_for_verification() {
        let dir = tempfile::tempdir().expect("folder");
        let http = Config { cert_dirs: vec![dir.path().to_owned()], ..Config::default() };
        let registries = Registries { http, ..Registries::default() };
        assert_eq!(registries.origin("localhost:5000").security, Security::Unverified);
        std::fs::create_dir(dir.path().join("localhost:5000")).expect("folder");
        assert_eq!(registries.origin("localhost:5000").security, Security::Unverified);
        std::fs::write(dir.path().join("localhost:5000/ca.crt"), "").expect("write");
        assert_eq!(registries.origin("localhost:5000").security, Security::Verified);
        assert_eq!(registries.origin("reg.example").security, Security::Verified);
    }
}

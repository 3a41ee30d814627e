//! The configured ways to registries: which ones need no valid certificate, which have a private CA, which
//! mirrors come before Docker Hub, and which proxies are in between.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use gantry_http_client::{Config, Endpoint, Security};
use gantry_model::reference::DEFAULT_DOMAIN;

/// References call Docker Hub by another name than its API's host.
const HUB: &str = "registry-1.docker.io";

/// How registries are reached from here.
#[derive(Clone, Debug, Default)]
pub struct Registries {
    /// Proxies, certificates and timeouts.
    pub http: Config,
    /// Asked before Docker Hub, in this order.
    pub mirrors: Vec<Mirror>,
    /// The file that says whose signatures images need.
    pub signature_policy: Option<PathBuf>,
    /// Who hears of the pulls that it stops.
    pub refusals: Option<tokio::sync::mpsc::Sender<Refusal>>,
    /// Whether people name registries who may not call what the host can call. A registry gets the answer of the token server
    /// that it names, so one without TLS must then be the registry itself.
    pub has_tenants: Arc<AtomicBool>,
}

/// A pull that the policy has stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The image's name.
    pub image: String,
    /// The error that the one who pulled has got.
    pub reason: String,
}

/// A registry that has copies of Docker Hub's images.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mirror {
    host: String,
    plain: bool,
}

/// A mirror that is not written as one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MirrorError {
    /// Neither http nor https.
    #[error("registry mirror {0:?}: expected http://HOST[:PORT] or https://HOST[:PORT]")]
    Scheme(String),
    /// More than an address.
    #[error("registry mirror on {0:?}: only an address is expected, without user, path and query")]
    Rest(String),
}

impl Mirror {
    /// Reads `http[s]://host[:port][/]`, as in Docker's `registry-mirrors`.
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

/// A password is not for messages.
fn without_user(text: &str) -> &str {
    text.rsplit_once('@').map_or(text, |(_, rest)| rest)
}

impl std::fmt::Display for Mirror {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}://{}/", if self.plain { "http" } else { "https" }, self.host)
    }
}

impl Registries {
    /// The registry itself.
    pub(crate) fn origin(&self, domain: &str) -> Endpoint {
        let host = if domain == DEFAULT_DOMAIN { HUB } else { domain };
        let security =
            if self.http.insecure.names(domain) { Security::Unverified } else { self.http.security(host) };
        Endpoint { host: host.to_owned(), security }
    }

    /// The mirrors that a pull asks before this registry.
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

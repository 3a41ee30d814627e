//! The reasons why a hostname has no certificate, or has one that will not be renewed.

use super::{StoredCertificate, served};
use crate::state::State;
use gantry_model::ingress_config::is_dns_name;
use gantry_resources::certificate::Certificate;
use jiff::Timestamp;
use std::net::IpAddr;

/// Domains that nobody can register: those of RFC 2606, 6762 (with its appendix G) and 8375.
const RESERVED_DOMAINS: &[&str] = &[
    "corp",
    "example",
    "example.com",
    "example.net",
    "example.org",
    "home",
    "home.arpa",
    "internal",
    "intranet",
    "invalid",
    "lan",
    "local",
    "private",
    "test",
];

/// The reason why a hostname has no certificate, or has one that will not be renewed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The route matches hostnames that cannot be listed.
    #[error("the rule does not name its hosts. List them in the router's tls.domains labels")]
    Pattern,
    /// The host is an IP address, an unqualified name, or below `localhost`.
    #[error("certificates are not ordered for local names and IP addresses")]
    Local,
    /// The hostname is not allowed in a certificate.
    #[error("the name is not allowed in a certificate. Use only letters, digits, hyphens and dots")]
    InvalidName,
    /// The hostname is in a reserved domain, and no private CA is configured.
    #[error("the domain is not public. Use your own certificate, or a private ACME server")]
    NotPublic,
    /// The cluster has no ACME account.
    #[error("ACME is not configured. Run `gantry ingress update --acme-email ADDRESS`")]
    NotConfigured,
    /// The hostname is a wildcard, and the leader cannot answer DNS-01 challenges.
    #[error("a wildcard requires a DNS provider. Set acme-dns-server or acme-dns-hook on every manager")]
    NoDnsProvider,
    /// The cluster was restored from a backup, and may be a drill.
    #[error("no certificate is ordered until the recovery is confirmed")]
    Recovering,
    /// This owner has used up its quota of new certificates.
    #[error(
        "the certificate quota of {0} is used up. The order will be placed when an earlier hostname is seven \
         days old, or after `gantry quota update {0} --certificates COUNT`"
    )]
    QuotaExceeded(String),
    /// An order is queued or in progress.
    #[error("the order is pending")]
    Pending,
    /// The last order failed with this message.
    #[error("{0}")]
    Failed(String),
}

impl Problem {
    /// Returns whether the name itself rules out a certificate.
    pub(super) fn is_caused_by_name(&self) -> bool {
        matches!(self, Self::Pattern | Self::Local | Self::InvalidName | Self::NotPublic)
    }
}

/// Returns what prevents a leader with these settings from ordering a certificate for `host`.
pub(super) fn obstacle(host: &str, settings: &Certificate) -> Option<Problem> {
    let domain = host.strip_prefix("*.").unwrap_or(host);
    let is_in =
        |parent: &str| domain.strip_suffix(parent).is_some_and(|it| it.is_empty() || it.ends_with('.'));
    let may_be_private_ca = !settings.server.is_empty() && !settings.server.contains(".letsencrypt.org/");
    Some(match () {
        () if host == "*" => Problem::Pattern,
        () if !host.contains('.') || host.parse::<IpAddr>().is_ok() || is_in("localhost") => Problem::Local,
        () if !may_be_private_ca && RESERVED_DOMAINS.iter().copied().any(is_in) => Problem::NotPublic,
        () if host.len() > 253 || !is_dns_name(domain) => Problem::InvalidName,
        () if settings.server.is_empty() => Problem::NotConfigured,
        () if domain != host && !settings.has_dns_provider => Problem::NoDnsProvider,
        () => return None,
    })
}

/// Returns why `host` has no valid certificate, or why its ACME certificate is not being renewed. The host
/// `*` stands for the hostnames of a pattern.
///
/// The result is the same on every manager, because the leader's settings are read from the store.
pub fn problem(state: &State, stored: &[StoredCertificate], host: &str, now: Timestamp) -> Option<Problem> {
    let valid = served(stored, host).filter(|certificate| certificate.until > now.as_second());
    let resource = state.resources().get::<Certificate>(host);
    let Some(resource) = resource.filter(|_| valid.is_none_or(StoredCertificate::is_ordered)) else {
        let by_name = obstacle(host, &Certificate::default()).filter(Problem::is_caused_by_name);
        return valid.is_none().then(|| by_name.unwrap_or(Problem::Pending));
    };
    match obstacle(host, resource.spec) {
        // A wildcard certificate covers the name, so it needs no order of its own.
        Some(Problem::InvalidName) if valid.is_some() => None,
        Some(obstacle) => Some(obstacle),
        None if resource.status.waits_for_quota() => {
            Some(Problem::QuotaExceeded(resource.status.quota_owner.clone()))
        }
        None if resource.status.failures > 0 => Some(Problem::Failed(resource.status.error.clone())),
        None if valid.is_some_and(|valid| !valid.is_from_other_server(resource.spec)) => None,
        None if state.is_recovering() => Some(Problem::Recovering),
        None => Some(Problem::Pending),
    }
}

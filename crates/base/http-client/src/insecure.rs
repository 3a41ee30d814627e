//! Hosts that are trusted without a valid certificate.

use ipnet::IpNet;
use std::collections::HashSet;
use std::net::IpAddr;

/// Hosts that may use an unverified certificate or plain HTTP: the configured hosts, plus loopback.
#[derive(Clone, Debug, Default)]
pub struct InsecureHosts {
    hosts: HashSet<String>,
    networks: Vec<IpNet>,
}

impl InsecureHosts {
    /// Creates the set from entries of the form `host`, `host:port` or `address/prefix`, as in Docker's
    /// `insecure-registries`.
    pub fn new<S: AsRef<str>>(entries: impl IntoIterator<Item = S>) -> InsecureHosts {
        let mut registries = InsecureHosts::default();
        for entry in entries {
            let entry = entry.as_ref();
            match entry.parse().ok() {
                Some(network) => registries.networks.push(network),
                None => drop(registries.hosts.insert(entry.to_ascii_lowercase())),
            }
        }
        registries
    }

    /// Returns whether `domain` (`host[:port]`) is explicitly configured as insecure.
    pub fn names(&self, domain: &str) -> bool {
        let (host, port) = split_port(domain);
        let domain = domain.to_ascii_lowercase();
        if self.hosts.contains(&domain) || (port.is_some() && self.hosts.contains(&host.to_ascii_lowercase()))
        {
            return true;
        }
        let address = address_of(host);
        address.is_some_and(|address| self.networks.iter().any(|network| network.contains(&address)))
    }

    /// Returns whether `domain` is configured as insecure or is a loopback host.
    pub fn allows(&self, domain: &str) -> bool {
        self.names(domain) || is_loopback(domain)
    }

    /// Returns the sorted entries, as shown by `docker info`.
    pub fn entries(&self) -> Vec<String> {
        let networks = self.networks.iter().map(IpNet::to_string);
        let mut entries: Vec<String> = self.hosts.iter().cloned().chain(networks).collect();
        entries.sort();
        entries
    }
}

/// Returns whether `host[:port]` is `localhost` or a loopback address.
pub fn is_loopback(domain: &str) -> bool {
    let (host, _) = split_port(domain);
    host.eq_ignore_ascii_case("localhost") || address_of(host).is_some_and(|address| address.is_loopback())
}

/// Parses `host` as an IP address, with or without brackets.
pub(crate) fn address_of(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

/// Splits an authority into host and port. IPv6 addresses keep their brackets.
pub(crate) fn split_port(authority: &str) -> (&str, Option<u16>) {
    match authority.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => (host, port.parse().ok()),
        _ => (authority, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_and_configured_registries_need_no_valid_certificate() {
        let insecure = InsecureHosts::new(["reg.example:5000", "plain.example", "10.0.0.0/8"]);
        for host in [
            "localhost:5000",
            "127.0.0.9",
            "[::1]:80",
            "reg.example:5000",
            "plain.example:1",
            "10.2.3.4:5000",
        ] {
            assert!(insecure.allows(host), "{host}");
        }
        for host in ["docker.io", "reg.example", "11.0.0.1:5000", "localhost.example"] {
            assert!(!insecure.allows(host), "{host}");
        }
        assert!(!insecure.names("localhost:5000"), "nobody named it");
    }
}

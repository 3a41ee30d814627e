//! HTTP ingress settings: the reverse proxy's listen addresses and ACME configuration.

use super::acme_dns::AcmeDnsSettings;
use super::{SettingsError, bad};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

/// The ACME directory URL of Let's Encrypt.
const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
const ANY_ADDRESS: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);

/// Settings of this node's reverse proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpIngressSettings {
    /// HTTP listen address, or `None` if disabled.
    pub listen: Option<SocketAddr>,
    /// HTTPS listen address, or `None` if disabled.
    pub tls_listen: Option<SocketAddr>,
    /// Path of the access log, or `None` if disabled.
    pub access_log: Option<PathBuf>,
    /// Contact email for the ACME account. If `None`, no certificates are requested.
    pub acme_email: Option<String>,
    /// The ACME directory URL.
    pub acme_server: String,
    /// Settings for DNS-01 challenges.
    pub acme_dns: AcmeDnsSettings,
}

impl Default for HttpIngressSettings {
    fn default() -> Self {
        Self {
            listen: Some(SocketAddr::new(ANY_ADDRESS, 80)),
            tls_listen: Some(SocketAddr::new(ANY_ADDRESS, 443)),
            access_log: None,
            acme_email: None,
            acme_server: LETS_ENCRYPT.to_owned(),
            acme_dns: AcmeDnsSettings::default(),
        }
    }
}

impl HttpIngressSettings {
    /// Applies one setting. Returns `false` if `name` is not an HTTP ingress setting.
    pub(super) fn apply(&mut self, name: &str, value: &str) -> Result<bool, SettingsError> {
        match name {
            "http-ingress-listen" => self.listen = address(name, value)?,
            "http-ingress-tls-listen" => self.tls_listen = address(name, value)?,
            "http-ingress-access-log" => self.access_log = Some(value.into()),
            "acme-email" if value.contains('@') => self.acme_email = Some(value.to_owned()),
            "acme-email" => return Err(bad(name, value, "an email address such as admin@example.org")),
            "acme-server" if value.starts_with("https://") => value.clone_into(&mut self.acme_server),
            "acme-server" => return Err(bad(name, value, "https://…")),
            _ => return self.acme_dns.apply(name, value),
        }
        Ok(true)
    }
}

/// Parses `address:port`, a bare port or `off`.
fn address(name: &str, value: &str) -> Result<Option<SocketAddr>, SettingsError> {
    if value == "off" {
        return Ok(None);
    }
    let port = value.trim_start_matches(':').parse().map(|port| SocketAddr::new(ANY_ADDRESS, port));
    let address = port.or_else(|_| value.parse());
    address
        .map(Some)
        .map_err(|_| bad(name, value, "ADDRESS:PORT (such as 192.0.2.1:80), a port number, or off"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doors_have_an_address_a_port_or_are_off() {
        let mut http_ingress = HttpIngressSettings::default();
        assert_eq!(http_ingress.listen.map(|address| address.to_string()).as_deref(), Some("[::]:80"));
        for (value, expected) in
            [("127.0.0.1:8080", "127.0.0.1:8080"), ("8080", "[::]:8080"), (":81", "[::]:81")]
        {
            assert!(http_ingress.apply("http-ingress-listen", value).unwrap());
            assert_eq!(http_ingress.listen.unwrap().to_string(), expected);
        }
        assert!(
            http_ingress.apply("http-ingress-tls-listen", "off").unwrap()
                && http_ingress.tls_listen.is_none()
        );
        assert!(http_ingress.apply("http-ingress-listen", "everywhere").is_err());
        assert!(http_ingress.apply("acme-email", "nobody").is_err());
        assert!(!http_ingress.apply("front", "").unwrap());
    }
}

//! The client's configuration: proxies, certificate authorities and timeouts.

use crate::insecure::{InsecureHosts, is_loopback};
use crate::proxy::Proxies;
use crate::tls;
use rustls::pki_types::CertificateDer;
use std::path::PathBuf;
use std::time::Duration;

/// Gantry's and Docker's directories for per-host certificates.
const CERT_DIRS: [&str; 2] = ["/etc/gantry/certs.d", "/etc/docker/certs.d"];

/// TLS, proxy and timeout settings for the HTTP client.
#[derive(Clone, Debug)]
pub struct Config {
    /// Hosts whose certificate is not verified.
    pub insecure: InsecureHosts,
    /// Directories to search for per-server certificates. Each server has a `HOST[:PORT]` subdirectory with
    /// CA certificates (`*.crt`) and a client certificate (`NAME.cert` and `NAME.key`).
    pub cert_dirs: Vec<PathBuf>,
    /// CA certificates that are trusted for all hosts.
    pub extra_roots: Vec<CertificateDer<'static>>,
    /// Whether the operating system's CA certificates are trusted.
    pub use_system_roots: bool,
    /// The HTTP and HTTPS proxies, and the hosts that bypass them.
    pub proxies: Proxies,
    /// Connect, response and upload timeouts.
    pub timeouts: Timeouts,
    /// Whether to block connections to the local host and to private networks.
    pub is_public_only: bool,
    /// The maximum size of a connection's buffer in each direction, in bytes; `None` for hyper's default.
    pub max_buffer_size: Option<usize>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            insecure: InsecureHosts::default(),
            cert_dirs: CERT_DIRS.map(PathBuf::from).to_vec(),
            extra_roots: Vec::new(),
            use_system_roots: true,
            proxies: Proxies::default(),
            timeouts: Timeouts::default(),
            is_public_only: false,
            max_buffer_size: None,
        }
    }
}

impl Config {
    /// Returns the transport security to use for `host[:port]`. If the host is a loopback host and no CA is
    /// configured for it, its certificate is not verified. This matches Docker.
    pub fn security(&self, host: &str) -> Security {
        let has_ca = || !self.extra_roots.is_empty() || tls::has_authority(&self.cert_dirs, host);
        if self.insecure.names(host) || (is_loopback(host) && !has_ca()) {
            Security::Unverified
        } else {
            Security::Verified
        }
    }
}

/// The timeouts of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// Timeout applied separately to the TCP connect and the TLS handshake.
    pub connect: Duration,
    /// Timeout for receiving the response headers.
    pub response: Duration,
    /// Maximum time that an upload may make no progress. After the upload completes, the same timeout applies
    /// to waiting for the response.
    pub upload: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        let seconds = Duration::from_secs;
        Self { connect: seconds(15), response: seconds(60), upload: seconds(300) }
    }
}

/// The transport security of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Security {
    /// TLS with a valid certificate.
    Verified,
    /// Uses TLS without verifying the server's certificate. If the server does not support TLS, falls back to
    /// plain HTTP.
    Unverified,
    /// Plain HTTP.
    Plain,
}

/// A server's address and transport security.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The server, as `host[:port]`.
    pub host: String,
    /// The transport security to use for this server.
    pub security: Security,
}

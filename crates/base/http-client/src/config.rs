//! The client's configuration: proxies, certificate authorities and timeouts.

use crate::insecure::{InsecureHosts, is_loopback};
use crate::proxy::Proxies;
use crate::tls;
use rustls::pki_types::CertificateDer;
use std::path::PathBuf;
use std::time::Duration;

/// Gantry's directory of per-host certificates, and Docker's.
const CERT_DIRS: [&str; 2] = ["/etc/gantry/certs.d", "/etc/docker/certs.d"];

/// How servers are reached.
#[derive(Clone, Debug)]
pub struct Config {
    /// Hosts whose certificate is not verified.
    pub insecure: InsecureHosts,
    /// Directories with a subdirectory `HOST[:PORT]` per server, which holds its CA certificates (`*.crt`) and the
    /// client certificate (`NAME.cert` and `NAME.key`).
    pub cert_dirs: Vec<PathBuf>,
    /// CA certificates that are trusted for all hosts.
    pub extra_roots: Vec<CertificateDer<'static>>,
    /// Whether the operating system's CA certificates are trusted.
    pub use_system_roots: bool,
    /// The proxies.
    pub proxies: Proxies,
    /// The timeouts.
    pub timeouts: Timeouts,
    /// Whether connections to this machine and to private networks are refused.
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
    /// Returns how connections to `host[:port]` are protected. As in Docker, loopback counts as insecure, unless a
    /// CA is configured for it.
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
    /// For the TCP connection, and again for the TLS handshake.
    pub connect: Duration,
    /// For the response headers.
    pub response: Duration,
    /// For any progress of an upload, and for the response after it.
    pub upload: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        let seconds = Duration::from_secs;
        Self { connect: seconds(15), response: seconds(60), upload: seconds(300) }
    }
}

/// How a connection is protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Security {
    /// TLS with a valid certificate.
    Verified,
    /// TLS with any certificate, or plain HTTP if the server has no TLS.
    Unverified,
    /// Plain HTTP.
    Plain,
}

/// A server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// `host[:port]`.
    pub host: String,
    /// How connections to it are protected.
    pub security: Security,
}

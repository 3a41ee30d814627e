//! Daemon addresses: a Unix socket, TCP with optional TLS, or SSH.

mod ssh;

pub use ssh::Ssh;
pub(crate) use ssh::reuse_arguments;

use crate::error::{Error, Result};
use std::path::PathBuf;

/// Default address of `gantry daemon`.
pub const DEFAULT: &str = "unix:///run/gantry.sock";

/// A parsed daemon address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Host {
    /// The path of a Unix socket.
    Unix(PathBuf),
    /// A TCP address.
    Tcp {
        /// Hostname or IP address.
        name: String,
        /// TCP port, by default 2376 with TLS and 2375 without.
        port: u16,
        /// TLS material; `None` for plain TCP.
        tls: Option<Tls>,
    },
    /// A remote daemon, reached by running `system dial-stdio` over SSH.
    Ssh(Ssh),
}

/// Client TLS configuration.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Tls {
    /// Whether the daemon's certificate is verified.
    pub verify: bool,
    /// Path of the PEM CA certificate, or `None` to use the system roots.
    pub ca: Option<PathBuf>,
    /// Paths of the PEM client certificate and key.
    pub identity: Option<(PathBuf, PathBuf)>,
}

/// TLS options, merged from flags and environment variables.
#[derive(Debug, Clone, Default)]
pub struct TlsFlags {
    /// Whether to use TLS (`--tls`).
    pub tls: bool,
    /// Whether to use TLS and verify the daemon (`--tlsverify`).
    pub verify: bool,
    /// CA certificate path (`--tlscacert`).
    pub ca: Option<PathBuf>,
    /// Client certificate path (`--tlscert`).
    pub cert: Option<PathBuf>,
    /// Client key path (`--tlskey`).
    pub key: Option<PathBuf>,
    /// Directory in which to look for `ca.pem`, `cert.pem` and `key.pem` by default.
    pub dir: Option<PathBuf>,
}

impl TlsFlags {
    /// Returns the TLS configuration, or `None` if TLS is disabled.
    pub fn material(&self) -> Option<Tls> {
        if !self.tls && !self.verify {
            return None;
        }
        let or_dir = |given: &Option<PathBuf>, name: &str| {
            given.clone().or_else(|| self.dir.as_ref().map(|f| f.join(name)).filter(|path| path.exists()))
        };
        let identity = or_dir(&self.cert, "cert.pem").zip(or_dir(&self.key, "key.pem"));
        Some(Tls { verify: self.verify, ca: or_dir(&self.ca, "ca.pem"), identity })
    }
}

impl Host {
    /// Parses `text` as the address of a different daemon, reusing this host's TLS configuration.
    pub fn another(&self, text: &str) -> Result<Host> {
        let mut host = Host::parse(text, &TlsFlags::default())?;
        if let (Host::Tcp { tls: own, .. }, Host::Tcp { tls, .. }) = (self, &mut host) {
            tls.clone_from(own);
        }
        Ok(host)
    }

    /// Parses `unix:///path`, `tcp://host:port`, `http://…`, `https://…`, `ssh://user@host` or `host:port`.
    pub fn parse(text: &str, flags: &TlsFlags) -> Result<Host> {
        let bad = |reason: &str| Error::invalid(format!("invalid host {text:?}: {reason}"));
        if let Some(path) = text.strip_prefix("unix://") {
            if !path.starts_with('/') {
                return Err(bad("the path of a unix socket must be absolute, as in unix:///run/gantry.sock"));
            }
            return Ok(Host::Unix(path.into()));
        }
        if text.starts_with('/') {
            return Ok(Host::Unix(text.into()));
        }
        let (scheme, rest) = text.split_once("://").unwrap_or(("tcp", text));
        let tls = match scheme {
            "https" => Some(flags.material().unwrap_or(Tls { verify: true, ..Tls::default() })),
            "tcp" | "http" => flags.material(),
            // Do not echo the address, which may contain a password.
            "ssh" => {
                return Ssh::parse(rest)
                    .map(Host::Ssh)
                    .map_err(|reason| Error::invalid(format!("invalid ssh host: {reason}")));
            }
            _ => return Err(bad("the scheme must be unix, tcp, http, https or ssh")),
        };
        let rest = rest.trim_end_matches('/');
        let (name, port) = match rest.rsplit_once(':') {
            Some((name, port)) if !name.ends_with(':') && (!name.contains('[') || name.contains(']')) => {
                (name, port.parse().map_err(|_| bad("the port must be a number from 0 to 65535"))?)
            }
            _ => (rest, if tls.is_some() { 2376 } else { 2375 }),
        };
        let name = name.trim_start_matches('[').trim_end_matches(']');
        if name.is_empty() || name.contains('/') {
            return Err(bad("missing or invalid hostname"));
        }
        Ok(Host::Tcp { name: name.to_owned(), port, tls })
    }
}

impl std::fmt::Display for Host {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Host::Unix(path) => write!(f, "unix://{}", path.display()),
            Host::Tcp { name, port, .. } if name.contains(':') => write!(f, "tcp://[{name}]:{port}"),
            Host::Tcp { name, port, .. } => write!(f, "tcp://{name}:{port}"),
            Host::Ssh(ssh) => ssh.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> String {
        Host::parse(text, &TlsFlags::default()).map(|host| host.to_string()).unwrap_or_else(|e| e.to_string())
    }

    #[test]
    fn addresses_get_dockers_default_ports() {
        assert_eq!(parse("unix:///x.sock"), "unix:///x.sock");
        assert_eq!(parse("tcp://h"), "tcp://h:2375");
        assert_eq!(parse("https://h"), "tcp://h:2376");
        assert_eq!(parse("h:99"), "tcp://h:99");
        assert_eq!(parse("tcp://[::1]:99"), "tcp://[::1]:99");
    }

    #[test]
    fn wrong_addresses_say_why() {
        assert!(parse("ftp://x").contains("scheme"));
        assert!(parse("tcp://x:y").contains("port"));
        assert!(parse("unix://x").contains("absolute"));
    }
}

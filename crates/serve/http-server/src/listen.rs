//! API listeners: Unix sockets with Docker's permissions, and TCP with mutual TLS.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::net::{TcpListener, UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;

/// A failure to open an API listener.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// An operation on a socket or its file failed.
    #[error("failed to {operation} {address}")]
    Socket {
        /// The operation that failed, such as `listen on`.
        operation: &'static str,
        /// The socket path or TCP address.
        address: String,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The group that should own the socket does not exist.
    #[error("cannot assign the socket to group {0:?}: there is no such group")]
    NoGroup(String),
    /// Another process is already listening on the socket.
    #[error("cannot listen on {}: another process is already listening on this socket", .0.display())]
    Taken(PathBuf),
    /// A certificate or key cannot be read.
    #[error("failed to read {what} from {}", path.display())]
    Pem {
        /// The file's role: certificate, key or CA.
        what: &'static str,
        /// The path of the PEM file.
        path: PathBuf,
        /// The read or parse error.
        #[source]
        source: rustls::pki_types::pem::Error,
    },
    /// The TLS configuration is invalid, for example because the certificate and key do not match.
    #[error("failed to set up TLS with {}", path.display())]
    Tls {
        /// The path of the daemon's certificate.
        path: PathBuf,
        /// The underlying TLS error.
        #[source]
        source: rustls::Error,
    },
    /// The CA's certificates are unusable.
    #[error("failed to load the client CA {}", path.display())]
    Verifier {
        /// The path of the CA file.
        path: PathBuf,
        /// The error from building the client certificate verifier.
        #[source]
        source: rustls::server::VerifierBuilderError,
    },
}

/// A socket that accepts connections.
pub enum Listener {
    /// A Unix socket. Dropping the listener removes the socket file, unless systemd owns the socket.
    Unix(UnixListener, Option<SocketFile>),
    /// A Unix socket that grants restricted API access (a scoped socket), that socket's name, and the permits
    /// for its connections, which it may share with other sockets.
    Scoped(UnixListener, Arc<str>, Arc<tokio::sync::Semaphore>),
    /// TCP with TLS.
    Tls(TcpListener, Acceptors),
    /// Connections that are tunneled through the cluster.
    Cluster(mpsc::Receiver<UnixStream>),
}

/// Two TLS acceptors: one requires a client certificate, and the other makes it optional.
pub struct Acceptors {
    /// Requires a client certificate signed by the CA.
    pub certified: TlsAcceptor,
    /// Accepts clients with or without a certificate. Once the cluster has users, a client without a
    /// certificate can authenticate with a token.
    pub any: TlsAcceptor,
}

/// A guard that removes a Unix socket file on drop.
#[derive(Debug)]
pub struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        // It does not matter if the file is already gone.
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Adopts the sockets from systemd socket activation, and opens the remaining `hosts`.
///
/// # Errors
///
/// Fails if any listener cannot be set up as in [`open`], or if systemd passed an abstract Unix socket.
pub async fn all(
    hosts: &[Host],
    tls: Option<&TlsFiles>,
    group: Option<&str>,
    activated: Vec<OwnedFd>,
) -> Result<Vec<Listener>, ListenError> {
    let adopted = activated.into_iter().map(|socket| adopt(socket, tls, group));
    let (served, mut listeners): (Vec<Host>, Vec<Listener>) = adopted.collect::<Result<_, _>>()?;
    for host in hosts.iter().filter(|host| !served.iter().any(|served| is_same(served, host))) {
        listeners.push(open(host, tls, group).await?);
    }
    Ok(listeners)
}

/// Compares two addresses after resolving symlinks, since /var/run links to /run.
fn is_same(one: &Host, other: &Host) -> bool {
    match (one, other) {
        (Host::Unix(one), Host::Unix(other)) => {
            one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|other| one == other))
        }
        _ => one == other,
    }
}

/// Takes over an already listening socket. Like [`open`], it rejects TCP without TLS. It also rejects
/// abstract Unix sockets, because any user could connect to them.
fn adopt(fd: OwnedFd, tls: Option<&TlsFiles>, group: Option<&str>) -> Result<(Host, Listener), ListenError> {
    let failed = || socket("adopt", "a systemd socket");
    let refused =
        |operation| socket(operation, "a systemd socket")(std::io::ErrorKind::PermissionDenied.into());
    rustix::io::ioctl_fionbio(&fd, true).map_err(|errno| failed()(errno.into()))?;
    let unix = std::os::unix::net::UnixListener::from(fd);
    let Ok(address) = unix.local_addr() else {
        let acceptor = acceptor(tls.ok_or_else(|| refused("listen without TLS on"))?)?;
        let listener = TcpListener::from_std(OwnedFd::from(unix).into()).map_err(failed())?;
        let address = listener.local_addr().map_err(failed())?;
        return Ok((Host::Tcp(address.to_string()), Listener::Tls(listener, acceptor)));
    };
    let path = address.as_pathname().ok_or_else(|| refused("listen without a socket file on"))?;
    if let Some(name) = group {
        let id = group_id(name).ok_or_else(|| ListenError::NoGroup(name.to_owned()))?;
        std::os::unix::fs::chown(path, None, Some(id)).map_err(socket("set the group of", path.display()))?;
    }
    Ok((Host::Unix(path.to_owned()), Listener::Unix(UnixListener::from_std(unix).map_err(failed())?, None)))
}

/// Opens a listener. A Unix socket is accessible to root and to `group`, which defaults to `docker`.
///
/// # Errors
///
/// Fails if the address is in use or cannot be bound, the given group does not exist, or a TCP address has
/// missing or invalid TLS files.
pub async fn open(host: &Host, tls: Option<&TlsFiles>, group: Option<&str>) -> Result<Listener, ListenError> {
    match (host, tls) {
        (Host::Unix(path), _) => unix(path, group).await,
        (Host::Tcp(address), Some(files)) => {
            let acceptor = acceptor(files)?;
            let listener = TcpListener::bind(address).await.map_err(socket("listen on", address))?;
            Ok(Listener::Tls(listener, acceptor))
        }
        // Configuration validation already rejects this. Never listen on TCP without TLS.
        (Host::Tcp(address), None) => {
            let source = std::io::Error::from(std::io::ErrorKind::PermissionDenied);
            Err(socket("listen without TLS on", address)(source))
        }
    }
}

/// Opens a TCP listener without TLS. Use it only to serve data that is not confidential.
///
/// # Errors
///
/// Fails if the address cannot be bound.
pub async fn plain(address: SocketAddr) -> Result<TcpListener, ListenError> {
    TcpListener::bind(address).await.map_err(socket("listen on", address))
}

fn socket(
    operation: &'static str,
    address: impl std::fmt::Display,
) -> impl FnOnce(std::io::Error) -> ListenError {
    let address = address.to_string();
    move |source| ListenError::Socket { operation, address, source }
}

/// Opens a Unix socket at `path`. The socket is bound under a temporary name and renamed after its
/// permissions are set, so that clients never see a socket with the wrong permissions.
async fn unix(path: &Path, group: Option<&str>) -> Result<Listener, ListenError> {
    if UnixStream::connect(path).await.is_ok() {
        return Err(ListenError::Taken(path.to_owned()));
    }
    if let Some(dir) = path.parent() {
        std::fs::create_dir_all(dir).map_err(socket("create the directory for", path.display()))?;
    }
    let fresh = path.with_extension(format!("new-{}", std::process::id()));
    let _ = std::fs::remove_file(&fresh);
    let listener = UnixListener::bind(&fresh).map_err(socket("listen on", path.display()))?;
    let group = match group {
        Some(name) => Some(group_id(name).ok_or_else(|| ListenError::NoGroup(name.to_owned()))?),
        // In a user namespace, the GID would map to a different group.
        None => group_id("docker").filter(|_| gantry_linux::userns::is_initial()),
    };
    let mode = if group.is_some() { 0o660 } else { 0o600 };
    std::os::unix::fs::chown(&fresh, None, group).map_err(socket("set the group of", path.display()))?;
    std::fs::set_permissions(&fresh, std::fs::Permissions::from_mode(mode))
        .map_err(socket("set the permissions of", path.display()))?;
    std::fs::rename(&fresh, path).map_err(socket("move the socket to", path.display()))?;
    Ok(Listener::Unix(listener, Some(SocketFile(path.to_owned()))))
}

/// Finds a group by its name or number.
fn group_id(name: &str) -> Option<u32> {
    if let Ok(number) = name.parse() {
        return Some(number);
    }
    let groups = std::fs::read_to_string("/etc/group").ok()?;
    let line = groups.lines().find(|line| line.split(':').next() == Some(name))?;
    line.split(':').nth(2)?.parse().ok()
}

/// Builds TLS acceptors that trust only client certificates signed by the configured CA.
fn acceptor(files: &TlsFiles) -> Result<Acceptors, ListenError> {
    let pem = |what: &'static str, path: &Path| {
        let path = path.to_owned();
        move |source| ListenError::Pem { what, path, source }
    };
    let certs = |what: &'static str, path: &Path| -> Result<Vec<CertificateDer<'static>>, ListenError> {
        CertificateDer::pem_file_iter(path)
            .map_err(pem(what, path))?
            .collect::<Result<Vec<_>, _>>()
            .map_err(pem(what, path))
    };
    let tls = |source| ListenError::Tls { path: files.cert.clone(), source };
    let mut roots = RootCertStore::empty();
    for cert in certs("the client CA", &files.ca)? {
        roots.add(cert).map_err(tls)?;
    }
    let chain = certs("the certificate", &files.cert)?;
    let key = PrivateKeyDer::from_pem_file(&files.key).map_err(pem("the key", &files.key))?;
    let provider = gantry_http_client::tls::provider();
    let clients = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
    let with = |clients: rustls::server::ClientCertVerifierBuilder| {
        let verifier =
            clients.build().map_err(|source| ListenError::Verifier { path: files.ca.clone(), source })?;
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(tls)?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(tls)?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok::<_, ListenError>(TlsAcceptor::from(Arc::new(config)))
    };
    Ok(Acceptors { certified: with(clients.clone())?, any: with(clients.allow_unauthenticated())? })
}

/// An address on which the API is served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Host {
    /// The path of a Unix socket.
    Unix(PathBuf),
    /// A TCP address, served with TLS.
    Tcp(String),
}

impl std::fmt::Display for Host {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
            Self::Tcp(address) => write!(f, "tcp://{address}"),
        }
    }
}

/// The paths of the PEM files for serving the API over TCP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The CA that must have signed client certificates.
    pub ca: PathBuf,
    /// The daemon's certificate.
    pub cert: PathBuf,
    /// The daemon's private key.
    pub key: PathBuf,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stale_socket_is_replaced_and_a_live_one_respected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.sock");
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        let host = Host::Unix(path.clone());
        assert!(matches!(open(&host, None, Some("no such")).await, Err(ListenError::NoGroup(_))));
        let first = open(&host, None, None).await.unwrap();
        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert!(mode & 0o007 == 0, "{mode:o}");
        assert!(matches!(open(&host, None, None).await, Err(ListenError::Taken(_))));
        drop(first);
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn a_socket_of_systemd_stands_for_its_address_and_keeps_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.sock");
        let given = std::os::unix::net::UnixListener::bind(&path).unwrap();
        let hosts = [Host::Unix(path.clone())];
        assert_eq!(all(&hosts, None, None, vec![given.into()]).await.unwrap().len(), 1);
        assert!(path.exists());
        let plain = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let refusal = all(&hosts, None, None, vec![plain.into()]).await.err().unwrap();
        assert_eq!(refusal.to_string(), "failed to listen without TLS on a systemd socket");
    }

    #[tokio::test]
    async fn tcp_without_certificates_is_refused() {
        assert!(open(&Host::Tcp("127.0.0.1:0".into()), None, None).await.is_err());
    }
}

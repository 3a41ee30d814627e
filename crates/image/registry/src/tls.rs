//! Registry TLS: a certificate that is reloaded when its files change, and a listener that performs
//! handshakes concurrently.

use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::stamp::FileStamp;

/// How long a handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of concurrent handshakes.
const HANDSHAKE_CONCURRENCY: usize = 128;

/// An error loading the server certificate.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file is unreadable or not valid PEM.
    #[error("failed to read {what} in {}", path.display())]
    Pem {
        /// The expected content: the certificate or the private key.
        what: &'static str,
        /// Path of the PEM file.
        path: PathBuf,
        /// The underlying I/O or parse error.
        #[source]
        source: pem::Error,
    },
    /// A file's metadata could not be read.
    #[error("failed to access {}", path.display())]
    File {
        /// Path of the certificate or key.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The certificate and key do not match or use an unsupported algorithm.
    #[error("cannot use the certificate {} with the key {}", certificate.display(), key.display())]
    Pair {
        /// Path of the certificate.
        certificate: PathBuf,
        /// Path of the private key.
        key: PathBuf,
        /// The error reported by rustls.
        #[source]
        source: rustls::Error,
    },
    /// The TLS configuration could not be built.
    #[error("failed to configure TLS")]
    Setup(#[source] rustls::Error),
}

/// The registry's TLS server configuration.
#[derive(Clone, Debug)]
pub struct Tls {
    config: Arc<ServerConfig>,
}

impl Tls {
    /// Loads a certificate chain and its private key from PEM files.
    ///
    /// # Errors
    ///
    /// Fails if a file is unreadable or malformed, or the key is unsupported or does not match the
    /// certificate.
    pub fn open(certificate: &Path, key: &Path) -> Result<Tls, TlsError> {
        let files = Files { certificate: certificate.to_owned(), key: key.to_owned() };
        let loaded = LoadedCertificate { stamps: files.stamps()?, key: files.load()? };
        Self::new(Arc::new(ReloadingResolver { files, loaded: Mutex::new(loaded) }))
    }

    /// Serves the certificates that `resolver` selects.
    ///
    /// # Errors
    ///
    /// Fails if the cryptography provider supports no secure version of TLS.
    pub fn new(resolver: Arc<dyn ResolvesServerCert>) -> Result<Tls, TlsError> {
        let mut config = ServerConfig::builder_with_provider(gantry_http_client::tls::provider())
            .with_safe_default_protocol_versions()
            .map_err(TlsError::Setup)?
            .with_no_client_auth()
            .with_cert_resolver(resolver);
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Tls { config: Arc::new(config) })
    }

    /// Performs the server's side of a handshake.
    ///
    /// # Errors
    ///
    /// Fails if the handshake does, or takes more than ten seconds.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> io::Result<TlsStream<S>> {
        tokio::time::timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(Arc::clone(&self.config)).accept(stream))
            .await?
    }

    /// Wraps `listener` so that it yields connections after their TLS handshake.
    ///
    /// # Errors
    ///
    /// Fails if the listener's local address cannot be determined.
    pub fn listen(&self, listener: TcpListener) -> io::Result<TlsListener> {
        let address = listener.local_addr()?;
        let (done, incoming) = mpsc::channel(16);
        let task = gantry_task::spawn(accept_handshakes(listener, self.clone(), done)).abort_handle();
        Ok(TlsListener { incoming, address, task })
    }
}

#[derive(Debug)]
struct Files {
    certificate: PathBuf,
    key: PathBuf,
}

impl Files {
    fn stamps(&self) -> Result<[FileStamp; 2], TlsError> {
        let stamp = |path: &Path| {
            FileStamp::from_path(path).map_err(|source| TlsError::File { path: path.to_owned(), source })
        };
        Ok([stamp(&self.certificate)?, stamp(&self.key)?])
    }

    fn load(&self) -> Result<Arc<CertifiedKey>, TlsError> {
        let what = "the certificate";
        let failed = |source| TlsError::Pem { what, path: self.certificate.clone(), source };
        let chain = CertificateDer::pem_file_iter(&self.certificate).map_err(failed)?;
        let chain: Vec<_> = chain.collect::<Result<_, _>>().map_err(failed)?;
        let key = PrivateKeyDer::from_pem_file(&self.key);
        let what = "the private key";
        let key = key.map_err(|source| TlsError::Pem { what, path: self.key.clone(), source })?;
        let pair =
            |source| TlsError::Pair { certificate: self.certificate.clone(), key: self.key.clone(), source };
        let provider = gantry_http_client::tls::provider();
        let certified = CertifiedKey::from_der(chain, key, &provider).map_err(pair)?;
        Ok(Arc::new(certified))
    }
}

#[derive(Debug)]
struct LoadedCertificate {
    stamps: [FileStamp; 2],
    key: Arc<CertifiedKey>,
}

/// A TLS certificate resolver that reloads the certificate when its files change. If reloading fails, it
/// keeps serving the previous certificate.
#[derive(Debug)]
struct ReloadingResolver {
    files: Files,
    loaded: Mutex<LoadedCertificate>,
}

impl ResolvesServerCert for ReloadingResolver {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let mut loaded = self.loaded.lock();
        // Ignore a missing file: it is probably being replaced.
        if let Some(stamps) = self.files.stamps().ok().filter(|stamps| *stamps != loaded.stamps) {
            loaded.stamps = stamps;
            match self.files.load() {
                Ok(key) => {
                    tracing::info!(path = %self.files.certificate.display(), "reloaded the registry's certificate");
                    loaded.key = key;
                }
                Err(error) => {
                    tracing::error!(
                        error = gantry_model::error::chain(&error),
                        "failed to reload the registry's certificate; continuing to use the previous \
                         certificate"
                    );
                }
            }
        }
        Some(Arc::clone(&loaded.key))
    }
}

/// A listener that yields established TLS connections.
#[derive(Debug)]
pub struct TlsListener {
    incoming: mpsc::Receiver<(TlsStream<TcpStream>, SocketAddr)>,
    address: SocketAddr,
    task: AbortHandle,
}

impl Drop for TlsListener {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl axum::serve::Listener for TlsListener {
    type Io = TlsStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        match self.incoming.recv().await {
            Some(connection) => connection,
            // The accept task runs until the listener is dropped.
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

async fn accept_handshakes(
    listener: TcpListener,
    tls: Tls,
    done: mpsc::Sender<(TlsStream<TcpStream>, SocketAddr)>,
) {
    let mut under_way = JoinSet::new();
    loop {
        while under_way.len() >= HANDSHAKE_CONCURRENCY {
            under_way.join_next().await;
        }
        let (stream, peer) = tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    // Probably out of file descriptors; wait for other connections to close.
                    tracing::error!(%error, "failed to accept a registry connection");
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    continue;
                }
            },
            Some(_) = under_way.join_next() => continue,
        };
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%peer, %error, "registry connection closed before the TLS handshake");
            continue;
        }
        let (tls, done) = (tls.clone(), done.clone());
        under_way.spawn(async move {
            match tls.accept(stream).await {
                Ok(stream) => drop(done.send((stream, peer)).await),
                Err(error) => tracing::debug!(%peer, %error, "TLS handshake failed"),
            }
        });
    }
}

//! TLS for connections to backends.

use gantry_http_client::tls::Trust;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{CertificateError, ClientConfig};
use std::cell::RefCell;
use std::hash::{Hash, Hasher};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Settings for verifying the certificate of an HTTPS backend.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackendTls {
    /// The name to send (SNI) and to verify. If `None`, the request's hostname is used.
    pub server_name: Option<String>,
    /// The trusted CA certificates in PEM format. If empty, the node's CA certificates are trusted.
    pub root_cas: Vec<String>,
    /// Whether to accept any certificate.
    pub insecure_skip_verify: bool,
}

/// A TLS failure that a retry would not fix. Clients see the message, so it omits the certificate's contents.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub enum TlsError {
    #[error("its certificate is not signed by a trusted CA. Set the gantry.http.backend-tls.ca label")]
    Untrusted,
    #[error("its certificate is for another name. Set the gantry.http.backend-tls.server-name label")]
    ServerName,
    #[error("its certificate has expired or is not yet valid")]
    Validity,
    #[error("the handshake failed. Check that the port serves TLS 1.2 or later")]
    Handshake,
}

impl TlsError {
    /// Returns the TLS failure that caused a connection error, if any.
    pub fn find(error: &io::Error) -> Option<Self> {
        use CertificateError::{ExpiredContext, NotValidForNameContext, NotValidYetContext};
        let cause = error.get_ref()?;
        Some(match cause.downcast_ref::<rustls::Error>() {
            Some(rustls::Error::InvalidCertificate(reason)) => match reason {
                CertificateError::NotValidForName | NotValidForNameContext { .. } => Self::ServerName,
                CertificateError::Expired | ExpiredContext { .. } => Self::Validity,
                CertificateError::NotValidYet | NotValidYetContext { .. } => Self::Validity,
                _ => Self::Untrusted,
            },
            Some(_) => Self::Handshake,
            None => *cause.downcast_ref::<Self>()?,
        })
    }
}

/// Returns the well-formed certificates in `pem`.
pub fn certificates(pem: &str) -> impl Iterator<Item = CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok)
}

/// The protocols to offer in the handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Alpn {
    /// Only HTTP/1.1.
    Http1,
    /// HTTP/2 and HTTP/1.1.
    Any,
}

/// A cache of client configurations.
#[derive(Debug, Default)]
pub struct Connectors(RefCell<Vec<(BackendTls, Alpn, Arc<ClientConfig>)>>);

/// The parameters of a handshake. They are part of the pool key, so that a route never reuses a connection
/// that was verified less strictly.
#[derive(Debug)]
pub struct Connector {
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
}

impl Connectors {
    /// Returns the connector for a request to `host`.
    pub fn get(&self, settings: &BackendTls, alpn: Alpn, host: &str) -> Result<Connector, TlsError> {
        let name = settings.server_name.as_deref().unwrap_or(host).trim_matches(['[', ']']);
        let name = ServerName::try_from(name.to_owned()).map_err(|_| TlsError::ServerName)?;
        let mut cache = self.0.borrow_mut();
        if let Some((.., config)) = cache.iter().find(|entry| entry.1 == alpn && entry.0 == *settings) {
            return Ok(Connector { config: Arc::clone(config), name });
        }
        let roots = settings.root_cas.iter().flat_map(|pem| certificates(pem));
        let config = match settings.insecure_skip_verify {
            true => Trust::new(Some(Vec::new())).unverified(false),
            false => Trust::new((!settings.root_cas.is_empty()).then(|| roots.collect())).verified(false),
        };
        // Without a client certificate, the only possible error is an empty set of CAs.
        let mut config = config.map_err(|_| TlsError::Untrusted)?;
        Arc::make_mut(&mut config).alpn_protocols = match alpn {
            Alpn::Http1 => vec![b"http/1.1".to_vec()],
            Alpn::Any => vec![b"h2".to_vec(), b"http/1.1".to_vec()],
        };
        cache.push((settings.clone(), alpn, Arc::clone(&config)));
        Ok(Connector { config, name })
    }

    /// Removes the configurations that no connection uses.
    pub fn prune(&self) {
        self.0.borrow_mut().retain(|(.., config)| Arc::strong_count(config) > 1);
    }
}

impl Connector {
    /// Performs the handshake.
    pub async fn connect(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let handshake = TlsConnector::from(Arc::clone(&self.config)).connect(self.name.clone(), stream);
        let result = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await;
        result.map_err(|_| io::Error::other(TlsError::Handshake))?
    }
}

impl PartialEq for Connector {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.config, &other.config) && self.name == other.name
    }
}

impl Eq for Connector {}

impl Hash for Connector {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

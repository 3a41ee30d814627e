//! TLS configurations for connections between nodes. Renewing the node certificate replaces the
//! configurations. Connections that are already open are not affected.

use super::files::NodeIdentity;
use super::{IdentityError, Subject, ca};
use gantry_http_client::tls::InsecureVerifier;
use gantry_http_client::tls::provider;
use gantry_model::node::TlsInfo;
use parking_lot::RwLock;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig, SignatureScheme,
};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

/// ALPN protocol for node-to-node streams, which share a port with gRPC.
pub const STREAM_PROTOCOL: &[u8] = b"gantry-stream/1";
/// ALPN protocol for gRPC connections that carry only Raft, which the store's own threads serve.
pub const RAFT_PROTOCOL: &[u8] = b"gantry-raft/1";

/// Replaceable TLS credentials, shared by the server, the clients and certificate renewal.
#[derive(Clone)]
pub struct Credentials {
    current: Arc<RwLock<Arc<Tls>>>,
}

/// The TLS configurations derived from one certificate.
pub struct Tls {
    /// Identity from which the configurations were built.
    pub identity: NodeIdentity,
    /// The trust root and issuer of `identity`.
    pub info: TlsInfo,
    /// Configuration for incoming gRPC and stream connections.
    pub server: Arc<ServerConfig>,
    /// Configuration for outgoing gRPC connections.
    pub client: Arc<ClientConfig>,
    /// Configuration for outgoing Raft connections.
    pub raft_client: Arc<ClientConfig>,
    /// Configuration for incoming connections that are restricted to streams.
    pub stream_server: Arc<ServerConfig>,
    /// Configuration for outgoing streams.
    pub stream_client: Arc<ClientConfig>,
}

impl Credentials {
    /// Builds the TLS configurations for `identity`.
    ///
    /// # Errors
    ///
    /// Fails if a certificate or the key is malformed or rejected by rustls.
    pub fn new(identity: NodeIdentity) -> Result<Self, IdentityError> {
        Ok(Self { current: Arc::new(RwLock::new(Arc::new(Tls::new(identity)?))) })
    }

    /// Returns the configurations to use for new connections.
    pub fn current(&self) -> Arc<Tls> {
        self.current.read().clone()
    }

    /// Replaces the certificate for new connections.
    ///
    /// # Errors
    ///
    /// Fails if a certificate or the key is malformed or rejected by rustls.
    pub fn replace(&self, identity: NodeIdentity) -> Result<(), IdentityError> {
        let fresh = Arc::new(Tls::new(identity)?);
        *self.current.write() = fresh;
        Ok(())
    }
}

fn failed(operation: &'static str) -> impl Fn(rustls::Error) -> IdentityError {
    move |cause| IdentityError::Tls { operation, cause }
}

fn roots(certificates: Vec<CertificateDer<'static>>) -> Result<RootCertStore, IdentityError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        roots.add(certificate).map_err(failed("failed to load the cluster CA certificate"))?;
    }
    Ok(roots)
}

fn client_builder() -> Result<rustls::ConfigBuilder<ClientConfig, rustls::WantsVerifier>, IdentityError> {
    ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(failed("failed to configure TLS 1.3"))
}

impl Tls {
    fn new(identity: NodeIdentity) -> Result<Self, IdentityError> {
        let unreadable = |e: rustls::pki_types::pem::Error| IdentityError::Unreadable(e.to_string());
        let chain = ca::chain_of(&identity.certificate_pem)?;
        let key = PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes()).map_err(unreadable)?;
        let roots = Arc::new(roots(ca::chain_of(&identity.root_pem)?)?);
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider())
            .allow_unauthenticated()
            .build()
            .map_err(|e| IdentityError::Unreadable(e.to_string()))?;
        let mut server = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(failed("failed to configure TLS 1.3"))?
            .with_client_cert_verifier(Arc::new(AllowExpired(verifier)))
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(failed("failed to load the node certificate"))?;
        server.alpn_protocols = vec![b"h2".to_vec(), RAFT_PROTOCOL.to_vec(), STREAM_PROTOCOL.to_vec()];
        let mut client = client_builder()?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)
            .map_err(failed("failed to load the node certificate"))?;
        client.alpn_protocols = vec![b"h2".to_vec()];
        // A resumed TLS session would retain the role from its original certificate.
        client.resumption = rustls::client::Resumption::disabled();
        server.send_tls13_tickets = 0;
        let (mut stream_server, mut stream_client) = (server.clone(), client.clone());
        stream_server.alpn_protocols = vec![STREAM_PROTOCOL.to_vec()];
        stream_client.alpn_protocols = vec![STREAM_PROTOCOL.to_vec()];
        let mut raft_client = client.clone();
        raft_client.alpn_protocols = vec![RAFT_PROTOCOL.to_vec()];
        Ok(Self {
            info: ca::tls_info(&identity.root_pem, &identity.certificate_pem)?,
            identity,
            server: Arc::new(server),
            client: Arc::new(client),
            raft_client: Arc::new(raft_client),
            stream_server: Arc::new(stream_server),
            stream_client: Arc::new(stream_client),
        })
    }
}

/// Builds the client configuration for a joining node, which trusts the CA but has no certificate yet.
///
/// # Errors
///
/// Fails if `root` is not a valid CA certificate.
pub fn joiner_config(root: CertificateDer<'static>) -> Result<Arc<ClientConfig>, IdentityError> {
    let mut config = client_builder()?.with_root_certificates(roots(vec![root])?).with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

/// Builds a client configuration that skips server verification. Use it only to fetch the CA certificate, and
/// then check that certificate's digest.
///
/// # Errors
///
/// Fails if the crypto provider does not support TLS 1.3.
pub fn unverified_config() -> Result<Arc<ClientConfig>, IdentityError> {
    let mut config = client_builder()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(InsecureVerifier { provider: provider() }))
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

/// Verifies client certificates, but accepts those that have expired, so that a node which was switched off
/// can renew its certificate. [`crate::rpc::listen::Caller`] restricts such a client to renewal.
#[derive(Debug)]
struct AllowExpired(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for AllowExpired {
    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let expiry =
            Subject::of_der(end_entity).ok().and_then(|it| it.not_after.duration_since(UNIX_EPOCH).ok());
        let time = expiry.map_or(now, |expiry| now.min(UnixTime::since_unix_epoch(expiry)));
        self.0.verify_client_cert(end_entity, intermediates, time)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

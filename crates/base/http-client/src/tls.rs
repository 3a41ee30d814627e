//! TLS client configuration: which servers to trust, and which certificate to present.

use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

/// An error loading certificates or building a TLS configuration.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// A certificate directory cannot be listed.
    #[error("failed to read directory {}", path.display())]
    Dir {
        /// Path of the directory.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// A file is unreadable or is not valid PEM.
    #[error("failed to read {what} from {}", path.display())]
    Pem {
        /// The expected content, such as `a private key`.
        what: &'static str,
        /// Path of the PEM file.
        path: PathBuf,
        /// The underlying I/O or parse error.
        #[source]
        source: pem::Error,
    },
    /// A file contains no certificates.
    #[error("no certificate in {}", .0.display())]
    Empty(PathBuf),
    /// A client certificate has no corresponding key file.
    #[error(
        "missing key {} for client certificate {}; CA certificates must use the extension .crt",
        key.display(),
        certificate.display()
    )]
    NoKey {
        /// Path of the missing key file.
        key: PathBuf,
        /// Path of the client certificate.
        certificate: PathBuf,
    },
    /// rustls rejected a certificate file or its key.
    #[error("cannot use certificate {}", path.display())]
    Refused {
        /// Path of the certificate.
        path: PathBuf,
        /// The reason for the rejection.
        #[source]
        source: rustls::Error,
    },
    /// The client certificate and its key do not match, or have an unsupported type.
    #[error("cannot use the client certificate")]
    Identity(#[source] rustls::Error),
    /// The TLS configuration cannot be built, for example because no CA is trusted.
    #[error("failed to configure TLS")]
    Setup(#[source] Arc<dyn std::error::Error + Send + Sync>),
}

type Result<T> = std::result::Result<T, TrustError>;

/// Returns whether any of `dirs` has a CA certificate for `host`.
pub(crate) fn has_authority(dirs: &[PathBuf], host: &str) -> bool {
    dirs.iter().any(|dir| files(&dir.join(host), "crt").is_ok_and(|found| !found.is_empty()))
}

/// Returns the CA certificates that `dirs` have for `host`.
///
/// # Errors
///
/// Fails if one of the host's files cannot be read or is invalid.
pub fn authorities(dirs: &[PathBuf], host: &str) -> Result<Vec<CertificateDer<'static>>> {
    Ok(Trust::for_host(dirs, host, &[], false)?.private)
}

/// The trusted certificate authorities, and the client certificate.
pub struct Trust {
    private: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    own: Option<ClientIdentity>,
}

struct ClientIdentity {
    /// The certificate's file, for error messages.
    path: Option<PathBuf>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

impl Trust {
    /// Creates a configuration that trusts the CA certificates in `authorities`. If `authorities` is `None`,
    /// the system CA certificates are trusted instead. CA bundles often contain certificates that are not
    /// valid trust anchors, so such certificates are skipped.
    pub fn new(authorities: Option<Vec<CertificateDer<'static>>>) -> Trust {
        let roots = if authorities.is_some() { RootCertStore::empty() } else { native_roots().clone() };
        let mut trust = Trust { private: Vec::new(), roots, own: None };
        trust.add(authorities.unwrap_or_default());
        trust
    }

    /// Sets the client certificate chain and key for mutual TLS.
    pub fn with_identity(self, chain: Vec<CertificateDer<'static>>, key: PrivateKeyDer<'static>) -> Trust {
        Trust { own: Some(ClientIdentity { chain, key, path: None }), ..self }
    }

    /// Loads a host's certificates from directories in Docker's `certs.d` layout. Each `DIR/HOST` directory
    /// may contain:
    ///
    /// - `*.crt`: CA certificates.
    /// - `NAME.cert`: the client certificate.
    /// - `NAME.key`: the client's private key.
    pub(crate) fn for_host(
        dirs: &[PathBuf],
        host: &str,
        extra_roots: &[CertificateDer<'static>],
        use_system_roots: bool,
    ) -> Result<Trust> {
        let mut trust = Trust::new((!use_system_roots).then(Vec::new));
        trust.add(extra_roots.to_vec());
        for dir in dirs.iter().map(|dir| dir.join(host)) {
            for path in files(&dir, "crt")? {
                trust.add(read_authorities(&path)?);
            }
            // A TLS client can present only one certificate, so use the first in file name order.
            let own = files(&dir, "cert")?.into_iter().next();
            if let Some(path) = own.filter(|_| trust.own.is_none()) {
                trust.own = Some(ClientIdentity::read(path.with_extension("key"), path)?);
            }
        }
        Ok(trust)
    }

    /// Loads the CA certificates and the client identity from PEM files; see [`Trust::new`] and
    /// [`Trust::with_identity`]. `identity` holds the certificate and key paths.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read or does not contain a valid certificate or key.
    pub fn from_files(authorities: Option<&Path>, identity: Option<(PathBuf, PathBuf)>) -> Result<Trust> {
        let own = identity.map(|(certificate, key)| ClientIdentity::read(key, certificate)).transpose()?;
        Ok(Trust { own, ..Trust::new(authorities.map(read_authorities).transpose()?) })
    }

    fn add(&mut self, authorities: Vec<CertificateDer<'static>>) {
        self.roots.add_parsable_certificates(authorities.iter().cloned());
        self.private.extend(authorities);
    }

    /// Builds a client configuration that verifies the server's certificate. If `present_identity` is set and
    /// a client certificate is configured, the client presents that certificate.
    ///
    /// # Errors
    ///
    /// Fails if no CA is trusted, or if the client key is unsupported or does not match its certificate.
    pub fn verified(&self, present_identity: bool) -> Result<Arc<ClientConfig>> {
        let inner = WebPkiServerVerifier::builder_with_provider(Arc::new(self.roots.clone()), provider());
        let inner = match inner.build() {
            Ok(inner) => inner,
            Err(error) => return Err(TrustError::Setup(Arc::new(error))),
        };
        self.config(Arc::new(TrustVerifier { inner, private: self.private.clone() }), present_identity)
    }

    /// Builds a client configuration that accepts any server certificate.
    ///
    /// # Errors
    ///
    /// Fails if `present_identity` is set and the client key is unsupported or does not match its
    /// certificate.
    pub fn unverified(&self, present_identity: bool) -> Result<Arc<ClientConfig>> {
        self.config(Arc::new(InsecureVerifier { provider: provider() }), present_identity)
    }

    fn config(
        &self,
        verifier: Arc<dyn ServerCertVerifier>,
        present_identity: bool,
    ) -> Result<Arc<ClientConfig>> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| TrustError::Setup(Arc::new(error)))?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let config =
            match self.own.as_ref().filter(|_| present_identity) {
                Some(own) => builder.with_client_auth_cert(own.chain.clone(), own.key.clone_key()).map_err(
                    |source| match &own.path {
                        Some(path) => TrustError::Refused { path: path.clone(), source },
                        None => TrustError::Identity(source),
                    },
                )?,
                None => builder.with_no_client_auth(),
            };
        Ok(Arc::new(config))
    }
}

impl ClientIdentity {
    fn read(key_path: PathBuf, path: PathBuf) -> Result<ClientIdentity> {
        if !key_path.exists() {
            return Err(TrustError::NoKey { key: key_path, certificate: path });
        }
        let chain = certificates("a client certificate", &path)?;
        let key = PrivateKeyDer::from_pem_file(&key_path);
        let key = key.map_err(|source| TrustError::Pem { what: "a private key", path: key_path, source })?;
        Ok(ClientIdentity { path: Some(path), chain, key })
    }
}

/// Reads a PEM file with CA certificates.
///
/// # Errors
///
/// Fails if the file cannot be read, or if none of its certificates can be a trust anchor.
pub fn read_authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let all = certificates("a CA certificate", path)?;
    let checked = all.iter().map(|certificate| RootCertStore::empty().add(certificate.clone()));
    match checked.reduce(std::result::Result::or) {
        Some(Err(source)) => Err(TrustError::Refused { path: path.to_owned(), source }),
        _ => Ok(all),
    }
}

/// Lists the files in `dir` that have `extension`, sorted by name. A missing directory is treated as empty.
fn files(dir: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let failed = |source| TrustError::Dir { path: dir.to_owned(), source };
    let entries = match std::fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(failed(error)),
    };
    let mut found = Vec::new();
    for entry in entries {
        let path = entry.map_err(failed)?.path();
        if path.extension() == Some(OsStr::new(extension)) {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

fn certificates(what: &'static str, path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let failed = |source| TrustError::Pem { what, path: path.to_owned(), source };
    let found = CertificateDer::pem_file_iter(path).map_err(failed)?;
    let found: Vec<_> = found.collect::<std::result::Result<_, _>>().map_err(failed)?;
    if found.is_empty() { Err(TrustError::Empty(path.to_owned())) } else { Ok(found) }
}

/// Returns the cryptography provider for all TLS clients and servers.
///
/// ring has no post-quantum key exchange, for which rustls deprecates it. The alternative, aws-lc-rs, is a
/// large C library that would add minutes to every clean build.
#[expect(deprecated)]
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: OnceLock<Arc<CryptoProvider>> = OnceLock::new();
    Arc::clone(PROVIDER.get_or_init(|| Arc::new(rustls::crypto::ring::default_provider())))
}

/// Returns the system's CA certificates, which are cached because loading takes several milliseconds.
fn native_roots() -> &'static RootCertStore {
    static ROOTS: OnceLock<RootCertStore> = OnceLock::new();
    ROOTS.get_or_init(|| {
        let (certificates, errors) = system_certificates();
        for error in errors {
            tracing::warn!(%error, "failed to read a system CA certificate");
        }
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates);
        roots
    })
}

#[cfg(not(target_os = "macos"))]
fn system_certificates() -> (Vec<CertificateDer<'static>>, Vec<rustls_native_certs::Error>) {
    let found = rustls_native_certs::load_native_certs();
    (found.certs, found.errors)
}

/// Reads the system's bundle, because linking against the keychain would need Apple's SDK.
#[cfg(target_os = "macos")]
fn system_certificates() -> (Vec<CertificateDer<'static>>, Vec<rustls::pki_types::pem::Error>) {
    let path = std::env::var_os("SSL_CERT_FILE").unwrap_or_else(|| "/etc/ssl/cert.pem".into());
    match CertificateDer::pem_file_iter(path).and_then(Iterator::collect) {
        Ok(certificates) => (certificates, Vec::new()),
        Err(error) => (Vec::new(), vec![error]),
    }
}

/// A certificate verifier with one extra rule: the server may present one of the configured CA certificates
/// as its own certificate.
///
/// Self-signed server certificates are often created with `openssl req -x509`, which marks them as CAs.
/// webpki alone would reject them.
#[derive(Debug)]
struct TrustVerifier {
    inner: Arc<WebPkiServerVerifier>,
    private: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for TrustVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> std::result::Result<ServerCertVerified, rustls::Error> {
        if self.private.iter().any(|private| private == end_entity) {
            rustls::client::verify_server_name(&ParsedCertificate::try_from(end_entity)?, name)?;
            return verify_dates(end_entity, now);
        }
        self.inner.verify_server_cert(end_entity, intermediates, name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, rustls::Error> {
        self.inner.verify_tls12_signature(message, cert, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, rustls::Error> {
        self.inner.verify_tls13_signature(message, cert, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

fn verify_dates(
    certificate: &CertificateDer<'_>,
    now: UnixTime,
) -> std::result::Result<ServerCertVerified, rustls::Error> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate)
        .map_err(|_| rustls::Error::InvalidCertificate(CertificateError::BadEncoding))?;
    let (from, to) = (parsed.validity().not_before.timestamp(), parsed.validity().not_after.timestamp());
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    match (now < from, now > to) {
        (true, _) => Err(rustls::Error::InvalidCertificate(CertificateError::NotValidYet)),
        (_, true) => Err(rustls::Error::InvalidCertificate(CertificateError::Expired)),
        _ => Ok(ServerCertVerified::assertion()),
    }
}

/// A verifier that accepts any certificate. It still checks the signature of the handshake.
#[derive(Debug)]
pub struct InsecureVerifier {
    /// The source of the signature algorithms.
    pub provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for InsecureVerifier {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> std::result::Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, cert, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, cert, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

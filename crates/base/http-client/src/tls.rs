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

/// Certificates that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// The folder can't be listed.
    #[error("read folder {}", path.display())]
    Dir {
        /// The folder.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// Not PEM, or not readable.
    #[error("read {what} in {}", path.display())]
    Pem {
        /// What was expected.
        what: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: pem::Error,
    },
    /// A file without any certificate.
    #[error("no certificate in {}", .0.display())]
    Empty(PathBuf),
    /// A certificate without key.
    #[error(
        "missing key {} for client certificate {}; certificates of authorities have the extension .crt",
        key.display(),
        certificate.display()
    )]
    NoKey {
        /// What is expected.
        key: PathBuf,
        /// What is there.
        certificate: PathBuf,
    },
    /// Certificate and key that TLS refuses.
    #[error("use {}", path.display())]
    Refused {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: rustls::Error,
    },
    /// The client certificate and its key do not match, or have an unsupported type.
    #[error("use the client certificate")]
    Identity(#[source] rustls::Error),
    /// TLS can't be set up at all.
    #[error("configure TLS")]
    Setup(#[source] Arc<dyn std::error::Error + Send + Sync>),
}

type Result<T> = std::result::Result<T, TrustError>;

/// Whether an administrator has added an authority for this registry.
pub(crate) fn has_authority(dirs: &[PathBuf], host: &str) -> bool {
    dirs.iter().any(|dir| files(&dir.join(host), "crt").is_ok_and(|found| !found.is_empty()))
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
    /// Trusts `authorities`, or the operating system's CA certificates if that is `None`. Certificates that cannot
    /// be a trust anchor are skipped, because bundles often contain some.
    pub fn new(authorities: Option<Vec<CertificateDer<'static>>>) -> Trust {
        let roots = if authorities.is_some() { RootCertStore::empty() } else { native_roots().clone() };
        let mut trust = Trust { private: Vec::new(), roots, own: None };
        trust.add(authorities.unwrap_or_default());
        trust
    }

    /// Presents this certificate chain to servers that ask for one.
    pub fn with_identity(self, chain: Vec<CertificateDer<'static>>, key: PrivateKeyDer<'static>) -> Trust {
        Trust { own: Some(ClientIdentity { chain, key, path: None }), ..self }
    }

    /// Reads Docker's `certs.d` layout: in `DIR/HOST`, `*.crt` are CA certificates, and `NAME.cert` with `NAME.key`
    /// is the client certificate.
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
            // TLS can present only one certificate: the first by name.
            let own = files(&dir, "cert")?.into_iter().next();
            if let Some(path) = own.filter(|_| trust.own.is_none()) {
                trust.own = Some(ClientIdentity::read(path.with_extension("key"), path)?);
            }
        }
        Ok(trust)
    }

    /// Like [`Trust::new`] and [`Trust::with_identity`], from PEM files. `identity` is a certificate and its key.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read or does not contain what it should.
    pub fn from_files(authorities: Option<&Path>, identity: Option<(PathBuf, PathBuf)>) -> Result<Trust> {
        let own = identity.map(|(certificate, key)| ClientIdentity::read(key, certificate)).transpose()?;
        Ok(Trust { own, ..Trust::new(authorities.map(read_authorities).transpose()?) })
    }

    fn add(&mut self, authorities: Vec<CertificateDer<'static>>) {
        self.roots.add_parsable_certificates(authorities.iter().cloned());
        self.private.extend(authorities);
    }

    /// TLS that verifies the server. With `present_identity`, it presents this node's certificate if there is one.
    pub fn verified(&self, present_identity: bool) -> Result<Arc<ClientConfig>> {
        let inner = WebPkiServerVerifier::builder_with_provider(Arc::new(self.roots.clone()), provider());
        let inner = match inner.build() {
            Ok(inner) => inner,
            Err(error) => return Err(TrustError::Setup(Arc::new(error))),
        };
        self.config(Arc::new(TrustVerifier { inner, private: self.private.clone() }), present_identity)
    }

    /// TLS that takes any certificate.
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
    let all = certificates("the certificate of an authority", path)?;
    let checked = all.iter().map(|certificate| RootCertStore::empty().add(certificate.clone()));
    match checked.reduce(std::result::Result::or) {
        Some(Err(source)) => Err(TrustError::Refused { path: path.to_owned(), source }),
        _ => Ok(all),
    }
}

/// The files with this extension, sorted by name. A missing folder has none.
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

fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: OnceLock<Arc<CryptoProvider>> = OnceLock::new();
    Arc::clone(PROVIDER.get_or_init(|| Arc::new(rustls::crypto::ring::default_provider())))
}

/// The host's trust roots are read only once, because that takes some milliseconds.
fn native_roots() -> &'static RootCertStore {
    static ROOTS: OnceLock<RootCertStore> = OnceLock::new();
    ROOTS.get_or_init(|| {
        let found = rustls_native_certs::load_native_certs();
        for error in found.errors {
            tracing::warn!(%error, "a trust root of the host can't be read");
        }
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(found.certs);
        roots
    })
}

/// Verifies as usual, and also accepts a certificate that the administrator has added itself. `openssl req
/// -x509` makes authorities. webpki refuses them as server certificates, although everybody uses them that
/// way.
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

/// For registries that the administrator calls insecure.
#[derive(Debug)]
struct InsecureVerifier {
    provider: Arc<CryptoProvider>,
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

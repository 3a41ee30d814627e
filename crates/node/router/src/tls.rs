//! TLS certificates and server configuration.

use crate::protocol::Challenge;
use gantry_model::error::chain;
use parking_lot::RwLock;
use rcgen::{CertificateParams, CustomExtension, KeyPair};
use ring::digest::{SHA256, digest};
use rustls::ServerConfig;
use rustls::crypto::ring::sign;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::collections::HashMap;
use std::sync::Arc;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate, X509Error};

/// The ALPN protocol for ACME TLS-ALPN-01 challenges (RFC 8737).
pub const ACME_ALPN: &[u8] = b"acme-tls/1";

/// An error in a PEM bundle that should contain a certificate chain and a private key.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// The bundle is not valid UTF-8.
    #[error("the data is not in PEM format")]
    NotText,
    /// A PEM section is malformed.
    #[error("failed to parse the PEM data")]
    Pem(#[source] pem::Error),
    /// The leaf certificate is malformed.
    #[error("failed to parse the certificate")]
    Der(#[source] x509_parser::nom::Err<X509Error>),
    /// The bundle contains no certificate.
    #[error("no certificate found")]
    NoCertificate,
    /// The subject alternative names are malformed.
    #[error("failed to parse the subject alternative names")]
    Hosts(#[source] X509Error),
    /// The certificate has no DNS subject alternative name.
    #[error("the certificate has no DNS subject alternative names")]
    NoHost,
    /// The bundle contains no private key.
    #[error("no private key found")]
    NoKey,
    /// The type of the key is not supported.
    #[error("unsupported private key")]
    Key(#[source] rustls::Error),
    /// The key does not match the certificate for these hosts.
    #[error("the private key does not match the certificate for {}", .0.join(", "))]
    KeyMismatch(Vec<String>),
}

/// The certificate store, which selects certificates by server name.
#[derive(Debug, Default)]
pub struct Certificates {
    by_name: RwLock<HashMap<String, Arc<CertifiedKey>>>,
    /// TLS-ALPN-01 challenge certificates, keyed by hostname.
    challenges: RwLock<HashMap<String, Arc<CertifiedKey>>>,
    /// The self-signed fallback for hosts without a certificate. It triggers browser warnings.
    own: Option<Arc<CertifiedKey>>,
}

impl Certificates {
    /// Creates a store with only the self-signed fallback certificate.
    pub fn new() -> Self {
        let own = self_signed("gantry.invalid", Vec::new());
        let own =
            own.map_err(|error| tracing::error!(%error, "failed to generate a self-signed certificate")).ok();
        Self { own, ..Self::default() }
    }

    /// Returns the fallback certificate, if there is one.
    pub fn fallback(&self) -> Option<&CertificateDer<'static>> {
        self.own.as_ref()?.cert.first()
    }

    /// Replaces all certificates. Invalid ones are logged and skipped.
    pub fn follow(&self, pems: &[String]) {
        let mut found: HashMap<String, (i64, Arc<CertifiedKey>)> = HashMap::new();
        for pem in pems {
            match read(pem) {
                Ok((names, until, key)) => {
                    for name in names {
                        // Prefer the certificate that expires last.
                        let known = found.get(&name).is_some_and(|(other, _)| *other >= until);
                        if !known {
                            found.insert(name, (until, Arc::clone(&key)));
                        }
                    }
                }
                Err(error) => tracing::warn!(error = chain(&error), "ignoring an invalid certificate"),
            }
        }
        let found = found.into_iter().map(|(name, (_, key))| (name, key)).collect();
        *self.by_name.write() = found;
    }

    /// Replaces the ACME challenge certificates.
    pub fn set_challenges(&self, challenges: &[Challenge]) {
        let proof = |challenge: &Challenge| {
            let hash = digest(&SHA256, challenge.answer.as_bytes());
            let extension = CustomExtension::new_acme_identifier(hash.as_ref());
            let key = self_signed(&challenge.host, vec![extension]);
            Some((
                challenge.host.clone(),
                key.map_err(
                    |error| tracing::warn!(%error, "failed to generate an ACME challenge certificate"),
                )
                .ok()?,
            ))
        };
        let proofs = challenges.iter().filter_map(proof).collect();
        *self.challenges.write() = proofs;
    }

    /// Returns whether an exact or wildcard certificate exists for `host`.
    pub fn covers(&self, host: &str) -> bool {
        self.find(host).is_some()
    }

    fn find(&self, host: &str) -> Option<Arc<CertifiedKey>> {
        let known = self.by_name.read();
        let domain = host.split_once('.').filter(|_| !known.is_empty());
        let wildcard = || known.get(&["*.", domain?.1].concat());
        known.get(host).or_else(wildcard).cloned()
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let host = hello.server_name().map(str::to_ascii_lowercase);
        if hello.alpn().is_some_and(|mut names| names.any(|name| name == ACME_ALPN)) {
            return self.challenges.read().get(&host?).cloned();
        }
        host.and_then(|host| self.find(&host)).or_else(|| self.own.clone())
    }
}

/// Builds the TLS configuration for the HTTPS entry point.
pub fn config(certificates: Arc<Certificates>) -> Result<ServerConfig, rustls::Error> {
    let builder = ServerConfig::builder_with_provider(gantry_http_client::tls::provider());
    let builder = builder.with_safe_default_protocol_versions()?;
    let mut config = builder.with_no_client_auth().with_cert_resolver(certificates);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), ACME_ALPN.to_vec()];
    Ok(config)
}

/// Validates a PEM bundle that contains a certificate chain and its private key.
///
/// # Errors
///
/// Fails if the bundle is malformed, the certificate is missing or has no DNS names, or the key is missing,
/// unsupported or does not match.
pub fn check(pem: &[u8]) -> Result<(), CertificateError> {
    let pem = std::str::from_utf8(pem).map_err(|_| CertificateError::NotText)?;
    read(pem).map(drop)
}

/// Parses a PEM bundle into its DNS names, expiry as a Unix timestamp, and certified key.
fn read(pem: &str) -> Result<(Vec<String>, i64, Arc<CertifiedKey>), CertificateError> {
    let chain: Vec<CertificateDer<'static>> = CertificateDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(CertificateError::Pem)?;
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| CertificateError::NoKey)?;
    let first = chain.first().ok_or(CertificateError::NoCertificate)?;
    let (_, parsed) = X509Certificate::from_der(first).map_err(CertificateError::Der)?;
    let alternative = parsed.subject_alternative_name().map_err(CertificateError::Hosts)?;
    let names = alternative.iter().flat_map(|names| &names.value.general_names);
    let names: Vec<String> = names
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
            _ => None,
        })
        .collect();
    if names.is_empty() {
        return Err(CertificateError::NoHost);
    }
    let until = parsed.validity().not_after.timestamp();
    let key = sign::any_supported_type(&key).map_err(CertificateError::Key)?;
    let certified = CertifiedKey::new(chain, key);
    certified.keys_match().map_err(|_| CertificateError::KeyMismatch(names.clone()))?;
    Ok((names, until, Arc::new(certified)))
}

fn self_signed(host: &str, extensions: Vec<CustomExtension>) -> Result<Arc<CertifiedKey>, rcgen::Error> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let mut params = CertificateParams::new(vec![host.to_owned()])?;
    params.custom_extensions = extensions;
    let certificate = params.self_signed(&key)?;
    let der = PrivateKeyDer::try_from(key.serialize_der()).map_err(|_| rcgen::Error::CouldNotParseKeyPair)?;
    let key = sign::any_supported_type(&der).map_err(|_| rcgen::Error::CouldNotParseKeyPair)?;
    Ok(Arc::new(CertifiedKey::new(vec![certificate.der().clone()], key)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pem(hosts: &[&str], year: i32) -> String {
        let key = KeyPair::generate().expect("a key");
        let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let mut params = CertificateParams::new(hosts).expect("hosts");
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        let certificate = params.self_signed(&key).expect("a certificate");
        format!("{}{}", certificate.pem(), key.serialize_pem())
    }

    /// A verifier that accepts any certificate and records it.
    #[derive(Debug, Default)]
    struct RecordingVerifier(parking_lot::Mutex<Vec<u8>>);

    impl rustls::client::danger::ServerCertVerifier for RecordingVerifier {
        fn verify_server_cert(
            &self,
            end: &CertificateDer<'_>,
            _: &[CertificateDer<'_>],
            _: &rustls::pki_types::ServerName<'_>,
            _: &[u8],
            _: rustls::pki_types::UnixTime,
        ) -> Result<rustls::client::danger::ServerCertVerified, rustls::Error> {
            *self.0.lock() = end.to_vec();
            Ok(rustls::client::danger::ServerCertVerified::assertion())
        }

        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            Ok(rustls::client::danger::HandshakeSignatureValid::assertion())
        }

        fn verify_tls13_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            Ok(rustls::client::danger::HandshakeSignatureValid::assertion())
        }

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            gantry_http_client::tls::provider().signature_verification_algorithms.supported_schemes()
        }
    }

    /// Returns the certificate served for `host` and the given ALPN protocol.
    fn shown(certificates: &Arc<Certificates>, host: &str, protocol: &[u8]) -> Vec<u8> {
        let seen = Arc::new(RecordingVerifier::default());
        let client = rustls::ClientConfig::builder_with_provider(gantry_http_client::tls::provider());
        let client = client.with_safe_default_protocol_versions().expect("versions").dangerous();
        let mut client =
            client.with_custom_certificate_verifier(Arc::clone(&seen) as Arc<_>).with_no_client_auth();
        client.alpn_protocols = vec![protocol.to_vec()];
        let name = host.to_owned().try_into().expect("a name");
        let mut client = rustls::ClientConnection::new(Arc::new(client), name).expect("a client");
        let server = config(Arc::clone(certificates)).expect("settings");
        let mut server = rustls::ServerConnection::new(Arc::new(server)).expect("a server");
        for _ in 0..4 {
            let mut wire = Vec::new();
            while client.wants_write() {
                client.write_tls(&mut wire).expect("it is written");
            }
            server.read_tls(&mut wire.as_slice()).expect("it is read");
            if server.process_new_packets().is_err() {
                break;
            }
            wire.clear();
            while server.wants_write() {
                server.write_tls(&mut wire).expect("it is written");
            }
            client.read_tls(&mut wire.as_slice()).expect("it is read");
            let _answer = client.process_new_packets();
        }
        seen.0.lock().clone()
    }

    #[test]
    fn acme_servers_get_their_proof_and_nobody_else_does() {
        let certificates = Arc::new(Certificates::new());
        let challenge =
            |host: &str| Challenge { host: host.into(), token: "t".into(), answer: "t.key".into() };
        certificates.set_challenges(&[challenge("a.example")]);
        // Extension 1.3.6.1.5.5.7.1.31 holds the digest of the key authorization (RFC 8737, section 3).
        let proof = shown(&certificates, "a.example", ACME_ALPN);
        let hash = digest(&SHA256, b"t.key");
        assert!(proof.windows(32).any(|part| part == hash.as_ref()), "{proof:?}");
        let usual = shown(&certificates, "a.example", b"h2");
        assert!(!usual.is_empty() && !usual.windows(32).any(|part| part == hash.as_ref()));
        assert!(shown(&certificates, "b.example", ACME_ALPN).is_empty());
    }

    #[test]
    fn the_newest_certificate_for_a_host_is_used() {
        let certificates = Certificates::new();
        let (old, new, others) =
            (pem(&["a.example"], 2100), pem(&["a.example"], 2101), pem(&["*.b.example"], 2100));
        certificates.follow(&[new.clone(), old, others, "nonsense".into()]);
        let used = certificates.find("a.example").expect("a certificate");
        assert_eq!(used.cert, read(&new).expect("it is right").2.cert);
        assert!(certificates.covers("x.b.example"));
        assert!(!certificates.covers("x.y.b.example") && !certificates.covers("b.example"));
        let mixed = pem(&["a.example"], 2100).split("-----BEGIN PRIVATE").next().map(str::to_owned);
        let foreign = pem(&["a.example"], 2100);
        let key = foreign.find("-----BEGIN PRIVATE").map(|at| &foreign[at..]).expect("a key");
        assert!(read(&format!("{}{key}", mixed.expect("a certificate"))).is_err());
    }
}

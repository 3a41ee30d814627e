//! Signers, identified by a public key or a CA-issued certificate. Verification uses no timestamp authority
//! or transparency log, so the signing time cannot be proven. A certificate must therefore still be valid
//! when the signature is verified.

use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};
use serde::Deserialize;
use x509_parser::objects::{oid_registry, oid2abbrev};
use x509_parser::prelude::{
    ASN1Time, FromDer, GeneralName, SubjectPublicKeyInfo, X509Certificate, X509Error,
};

use super::{Family, Signature};
use crate::error::{KeyFileError, RuleError, UnsupportedKey};

/// The extended key usage "code signing", 1.3.6.1.5.5.7.3.3 (RFC 5280, 4.2.1.12).
const CODE_SIGNING: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 3];

/// A signer in a policy file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawSigner {
    name: Option<String>,
    key: Option<PathBuf>,
    authority: Option<PathBuf>,
    identity: Option<String>,
    #[serde(default)]
    subject: std::collections::BTreeMap<String, String>,
}

/// A named signer and its trust root.
#[derive(Debug)]
pub(super) struct Signer {
    pub name: String,
    trust_root: TrustRoot,
}

#[derive(Debug)]
enum TrustRoot {
    Key(Key),
    Certificate { authorities: Vec<CertificateDer<'static>>, holder: CertIdentity },
}

/// Identity constraints on a signing certificate.
#[derive(Debug)]
struct CertIdentity {
    /// A required subject alternative name: an email address, URI or DNS name.
    identity: Option<String>,
    /// Required subject attributes, such as `O` and `CN`.
    subject: std::collections::BTreeMap<String, String>,
}

/// The reason a signature does not match a signer.
#[derive(Debug, thiserror::Error)]
pub(super) enum Mismatch {
    #[error("it has no certificate")]
    NoCertificate,
    #[error("its certificate is malformed")]
    Malformed(#[source] x509_parser::nom::Err<X509Error>),
    #[error("the signing certificate is only valid from {from} to {to}")]
    Validity { from: ASN1Time, to: ASN1Time },
    #[error("its certificate is not trusted")]
    Untrusted(#[source] webpki::Error),
    #[error("the signing certificate was issued to {subject} (alternative names: {names:?})")]
    Identity { subject: String, names: Vec<String> },
    #[error(transparent)]
    Unsupported(#[from] UnsupportedKey),
    #[error("the key does not match")]
    Key,
}

impl Signer {
    /// Loads the signer's key or CA file, resolving a relative path against `dir`.
    pub fn read(written: RawSigner, dir: &Path) -> Result<Signer, RuleError> {
        let RawSigner { name, key, authority, identity, subject } = written;
        let (file, trust_root) = match (&key, &authority) {
            (Some(path), None) if identity.is_none() && subject.is_empty() => {
                (path, read_key(&dir.join(path)).map(TrustRoot::Key))
            }
            (None, Some(path)) => {
                let holder = CertIdentity { identity: identity.clone(), subject };
                let authorities = read_authorities(&dir.join(path));
                (path, authorities.map(|authorities| TrustRoot::Certificate { authorities, holder }))
            }
            _ => return Err(RuleError::SignerFields),
        };
        let trust_root = trust_root.map_err(|source| RuleError::KeyFile { path: dir.join(file), source })?;
        Ok(Signer { name: name.or(identity).unwrap_or_else(|| file.display().to_string()), trust_root })
    }

    /// Verifies that this signer produced `signature` and returns the public key used.
    pub fn has_made(&self, signature: &Signature, now: Timestamp) -> Result<Vec<u8>, Mismatch> {
        let (authorities, holder) = match &self.trust_root {
            TrustRoot::Key(key) => return key.has_made(signature),
            TrustRoot::Certificate { authorities, holder } => (authorities, holder),
        };
        let (own, between) = signature.chain.split_first().ok_or(Mismatch::NoCertificate)?;
        let (_, certificate) = X509Certificate::from_der(own).map_err(Mismatch::Malformed)?;
        let validity = certificate.validity();
        if !(validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&now.as_second()) {
            return Err(Mismatch::Validity { from: validity.not_before, to: validity.not_after });
        }
        // A certificate listed directly in the policy needs no chain validation.
        if !authorities.contains(own) {
            leads_to(authorities, own, between, now).map_err(Mismatch::Untrusted)?;
        }
        holder.holds(&certificate)?;
        Key::from_spki(certificate.public_key())?.has_made(signature)
    }
}

fn read_key(path: &Path) -> Result<Key, KeyFileError> {
    let der = match SubjectPublicKeyInfoDer::from_pem_file(path) {
        Err(pem::Error::NoItemsFound) => return Err(KeyFileError::NoPublicKey),
        der => der?,
    };
    let (_, info) = SubjectPublicKeyInfo::from_der(&der).map_err(KeyFileError::Der)?;
    Ok(Key::from_spki(&info)?)
}

fn read_authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, KeyFileError> {
    let authorities = CertificateDer::pem_file_iter(path)?.collect::<Result<Vec<_>, _>>()?;
    if authorities.is_empty() { Err(KeyFileError::NoCertificate) } else { Ok(authorities) }
}

fn leads_to(
    authorities: &[CertificateDer<'_>],
    own: &CertificateDer<'_>,
    between: &[CertificateDer<'_>],
    now: Timestamp,
) -> Result<(), webpki::Error> {
    let anchors: Vec<_> =
        authorities.iter().map(webpki::anchor_from_trusted_cert).collect::<Result<_, _>>()?;
    let now = UnixTime::since_unix_epoch(Duration::from_secs(now.as_second().unsigned_abs()));
    let (own, usage) =
        (webpki::EndEntityCert::try_from(own)?, webpki::KeyUsage::required_if_present(CODE_SIGNING));
    own.verify_for_usage(webpki::ALL_VERIFICATION_ALGS, &anchors, between, now, usage, None, None).map(drop)
}

impl CertIdentity {
    fn holds(&self, certificate: &X509Certificate<'_>) -> Result<(), Mismatch> {
        let extension = certificate.subject_alternative_name().ok().flatten();
        let names =
            extension.iter().flat_map(|names| &names.value.general_names).filter_map(|name| match name {
                GeneralName::RFC822Name(name) | GeneralName::URI(name) | GeneralName::DNSName(name) => {
                    Some(*name)
                }
                _ => None,
            });
        let names: Vec<&str> = names.collect();
        let has_part = |(key, value): (&String, &String)| {
            certificate.subject().iter_attributes().any(|part| {
                oid2abbrev(part.attr_type(), oid_registry()).is_ok_and(|name| name.eq_ignore_ascii_case(key))
                    && part.as_str().is_ok_and(|text| text == value)
            })
        };
        if self.identity.as_deref().is_none_or(|name| names.contains(&name))
            && self.subject.iter().all(has_part)
        {
            return Ok(());
        }
        let names = names.into_iter().map(str::to_owned).collect();
        Err(Mismatch::Identity { subject: certificate.subject().to_string(), names })
    }
}

/// A public key.
#[derive(Debug)]
struct Key {
    kind: Kind,
    bytes: Vec<u8>,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    P256,
    P384,
    Rsa,
    Ed25519,
}

impl Key {
    fn from_spki(info: &SubjectPublicKeyInfo<'_>) -> Result<Key, UnsupportedKey> {
        let curve =
            info.algorithm.parameters.as_ref().and_then(|curve| Some(curve.as_oid().ok()?.to_id_string()));
        // RFC 5480, 2.1.1; RFC 3279, 2.3.1; RFC 8410, 3.
        let kind = match (info.algorithm.algorithm.to_id_string().as_str(), curve.as_deref()) {
            ("1.2.840.10045.2.1", Some("1.2.840.10045.3.1.7")) => Kind::P256,
            ("1.2.840.10045.2.1", Some("1.3.132.0.34")) => Kind::P384,
            ("1.2.840.113549.1.1.1", _) => Kind::Rsa,
            ("1.3.101.112", _) => Kind::Ed25519,
            _ => return Err(UnsupportedKey),
        };
        Ok(Key { kind, bytes: info.subject_public_key.data.to_vec() })
    }

    /// Verifies a signature. The algorithm is derived from the key, never from the untrusted signature.
    fn has_made(&self, signature: &Signature) -> Result<Vec<u8>, Mismatch> {
        use ring::signature::*;
        let algorithms: &[&'static dyn VerificationAlgorithm] = match (signature.family, self.kind) {
            (Family::Cosign, Kind::P256) => &[&ECDSA_P256_SHA256_ASN1],
            (Family::Cosign, Kind::P384) => &[&ECDSA_P384_SHA256_ASN1, &ECDSA_P384_SHA384_ASN1],
            (Family::Cosign, Kind::Rsa) => &[&RSA_PKCS1_2048_8192_SHA256],
            (Family::Notation, Kind::P256) => &[&ECDSA_P256_SHA256_FIXED],
            (Family::Notation, Kind::P384) => &[&ECDSA_P384_SHA384_FIXED],
            (Family::Notation, Kind::Rsa) => {
                &[&RSA_PSS_2048_8192_SHA256, &RSA_PSS_2048_8192_SHA384, &RSA_PSS_2048_8192_SHA512]
            }
            (_, Kind::Ed25519) => &[&ED25519],
        };
        let fits = |algorithm: &&'static dyn VerificationAlgorithm| {
            UnparsedPublicKey::new(*algorithm, &self.bytes)
                .verify(&signature.message, &signature.value)
                .is_ok()
        };
        if algorithms.iter().any(fits) { Ok(self.bytes.clone()) } else { Err(Mismatch::Key) }
    }
}

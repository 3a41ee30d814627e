//! The cluster's certificate authority. It signs the nodes' certificate requests.

use super::{BACKDATE, IdentityError, random, role_unit};
use gantry_model::id::{ClusterId, NodeId};
use gantry_model::node::{NodeRole, TlsInfo};
use gantry_planner::ClusterRecord;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, SanType, SerialNumber,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::time::{Duration, SystemTime};
use x509_parser::prelude::{FromDer, X509Certificate};

/// Lifetime of the CA, the same as SwarmKit's.
const CA_LIFETIME: Duration = Duration::from_secs(20 * 365 * 24 * 3600);

/// The CA certificate and private key, which are kept in the replicated state.
#[derive(Clone, PartialEq, Eq)]
pub struct Authority {
    /// Root certificate in PEM format.
    pub root_pem: String,
    key_pem: String,
    /// During a rotation, this CA's certificate as issued by the previous CA. It is appended to every issued
    /// certificate, so that nodes which trust only the previous CA accept them. Otherwise empty.
    pub(super) cross_signed_pem: String,
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authority").finish_non_exhaustive()
    }
}

/// Returns the lifetime of the cluster's node certificates.
pub fn certificate_lifetime(record: &ClusterRecord) -> Duration {
    match u64::try_from(record.cluster.spec.ca_config.node_cert_expiry) {
        Ok(nanoseconds @ 1..) => Duration::from_nanos(nanoseconds),
        _ => Duration::from_secs(90 * 24 * 3600),
    }
}

/// Generates a P-256 key, as Docker does. rcgen's default is P-384, which makes handshakes much slower.
///
/// # Errors
///
/// Fails if the system provides no random numbers.
pub fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn failed(operation: &'static str) -> impl Fn(rcgen::Error) -> IdentityError {
    move |cause| IdentityError::Certificate { operation, cause }
}

impl Authority {
    /// Generates a self-signed CA.
    ///
    /// # Errors
    ///
    /// Fails if key generation, serial number generation or signing fails.
    pub fn generate(now: SystemTime) -> Result<Self, IdentityError> {
        Self::create("swarm-ca", None, now)
    }

    /// Generates a CA to replace this one, and cross-signs it.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::generate`], or if this CA's key or certificate is invalid.
    pub fn successor(&self, now: SystemTime) -> Result<Self, IdentityError> {
        // Certificates identify their issuer by name.
        Self::create(&format!("swarm-ca-{:016x}", u64::from_be_bytes(random()?)), Some(self), now)
    }

    fn issuer(&self) -> Result<Issuer<'static, KeyPair>, IdentityError> {
        let key = KeyPair::from_pem(&self.key_pem).map_err(failed("failed to parse the CA key"))?;
        Issuer::from_ca_cert_pem(&self.root_pem, key).map_err(failed("failed to parse the CA certificate"))
    }

    fn create(name: &str, previous: Option<&Self>, now: SystemTime) -> Result<Self, IdentityError> {
        let key = generate_key().map_err(failed("failed to generate the CA key"))?;
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.not_before = rcgen::date_time_ymd(1970, 1, 1) + since_epoch(now - BACKDATE);
        params.not_after = rcgen::date_time_ymd(1970, 1, 1) + since_epoch(now + CA_LIFETIME);
        params.serial_number = Some(serial()?);
        let certificate = params.self_signed(&key).map_err(failed("failed to sign the CA certificate"))?;
        let cross_signed_pem = match previous {
            Some(previous) => params
                .signed_by(&key, &previous.issuer()?)
                .map_err(failed("failed to cross-sign the CA"))?
                .pem(),
            None => String::new(),
        };
        Ok(Self { root_pem: certificate.pem(), key_pem: key.serialize_pem(), cross_signed_pem })
    }

    /// Reconstructs the CA that currently issues the cluster's certificates.
    pub fn from_record(record: &ClusterRecord) -> Self {
        let secrets = &record.secrets;
        let cross_signed_pem = secrets.cross_signed_ca.clone();
        Self { root_pem: secrets.ca_certificate.clone(), key_pem: secrets.ca_key.clone(), cross_signed_pem }
    }

    /// Returns the private key in PEM format, for storage.
    pub fn key_pem(&self) -> &str {
        &self.key_pem
    }

    /// Returns the root certificate in DER format.
    ///
    /// # Errors
    ///
    /// Fails if `root_pem` contains no valid PEM certificate.
    pub fn root_der(&self) -> Result<CertificateDer<'static>, IdentityError> {
        der_of(&self.root_pem)
    }

    /// Issues a node certificate, and returns its chain. Only the public key is taken from the CSR; the CA
    /// sets all other fields.
    ///
    /// # Errors
    ///
    /// Fails if the CSR, CA key or CA certificate is invalid, or if signing fails.
    pub fn sign(
        &self,
        csr_pem: &str,
        node: &NodeId,
        role: NodeRole,
        cluster: &ClusterId,
        now: SystemTime,
        life: Duration,
    ) -> Result<String, IdentityError> {
        let request = CertificateSigningRequestParams::from_pem(csr_pem)
            .map_err(failed("failed to parse the certificate request"))?;
        let issuer = self.issuer()?;
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, cluster.as_str());
        params.distinguished_name.push(DnType::OrganizationalUnitName, role_unit(role));
        params.distinguished_name.push(DnType::CommonName, node.as_str());
        params.subject_alt_names = [role_unit(role), node.as_str()]
            .into_iter()
            .map(|name| name.try_into().map(SanType::DnsName))
            .collect::<Result<_, _>>()
            .map_err(failed("failed to set the certificate's subject alternative names"))?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.not_before = rcgen::date_time_ymd(1970, 1, 1) + since_epoch(now - BACKDATE);
        params.not_after = rcgen::date_time_ymd(1970, 1, 1) + since_epoch(now + life);
        params.serial_number = Some(serial()?);
        let certificate = params
            .signed_by(&request.public_key, &issuer)
            .map_err(failed("failed to sign the certificate"))?;
        Ok(certificate.pem() + &self.cross_signed_pem)
    }

    /// Returns the public CA information shown by the API.
    ///
    /// # Errors
    ///
    /// Fails if the root certificate cannot be parsed.
    pub fn tls_info(&self) -> Result<TlsInfo, IdentityError> {
        tls_info(&self.root_pem, &self.root_pem)
    }
}

/// Describes the trust root `roots_pem` and the issuer of the first certificate in `chain_pem`.
///
/// # Errors
///
/// Fails if a certificate is malformed, or the issuer is in neither argument.
pub fn tls_info(roots_pem: &str, chain_pem: &str) -> Result<TlsInfo, IdentityError> {
    use base64::Engine;
    let base64 = base64::engine::general_purpose::STANDARD;
    let all = [chain_of(chain_pem)?, chain_of(roots_pem)?].concat();
    let parsed = all.iter().map(|der| X509Certificate::from_der(der).map(|(_, certificate)| certificate));
    let parsed: Vec<_> =
        parsed.collect::<Result<_, _>>().map_err(|e| IdentityError::Unreadable(e.to_string()))?;
    let issuer = parsed.first().and_then(|first| parsed.iter().find(|it| it.subject() == first.issuer()));
    let issuer = issuer.ok_or_else(|| IdentityError::Unreadable("its issuer is unknown".to_owned()))?;
    Ok(TlsInfo {
        trust_root: roots_pem.to_owned(),
        cert_issuer_subject: base64.encode(issuer.subject().as_raw()),
        cert_issuer_public_key: base64.encode(issuer.public_key().raw),
    })
}

/// Decodes all certificates in `pem`.
///
/// # Errors
///
/// Fails if a certificate block is malformed.
pub fn chain_of(pem: &str) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let all = CertificateDer::pem_slice_iter(pem.as_bytes());
    all.collect::<Result<_, _>>().map_err(|e| IdentityError::Unreadable(e.to_string()))
}

/// Generates a private key and a CSR for it, both in PEM format.
///
/// # Errors
///
/// Fails if the key cannot be generated or the CSR cannot be encoded.
pub fn request() -> Result<(String, String), IdentityError> {
    let key = generate_key().map_err(failed("failed to generate the node key"))?;
    let csr = CertificateParams::default()
        .serialize_request(&key)
        .map_err(failed("failed to create the certificate request"))?;
    Ok((key.serialize_pem(), csr.pem().map_err(failed("failed to encode the certificate request"))?))
}

/// Decodes the first certificate in `pem`.
///
/// # Errors
///
/// Fails if `pem` contains no well-formed certificate block.
pub fn der_of(pem: &str) -> Result<CertificateDer<'static>, IdentityError> {
    CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|e| IdentityError::Unreadable(e.to_string()))
}

/// Generates a positive 127-bit serial number (RFC 5280, section 4.1.2.2).
fn serial() -> Result<SerialNumber, IdentityError> {
    let mut bytes = random::<16>()?;
    bytes[0] = bytes[0] & 0x7f | 0x40;
    Ok(SerialNumber::from_slice(&bytes))
}

/// Returns the time since the Unix epoch, for conversion to rcgen's date type.
fn since_epoch(instant: SystemTime) -> Duration {
    instant.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Subject;

    const DAY: Duration = Duration::from_secs(24 * 3600);

    #[test]
    fn a_signed_certificate_says_who_the_node_is_whatever_was_asked() {
        let now = SystemTime::now();
        let authority = Authority::generate(now).expect("authority");
        let (_, csr) = request().expect("request");
        let node = NodeId::from_random([3; 17]);
        let cluster = ClusterId::from_random([4; 17]);
        let pem = authority.sign(&csr, &node, NodeRole::Manager, &cluster, now, 90 * DAY).expect("sign");
        let subject = Subject::of_der(&der_of(&pem).expect("der")).expect("subject");
        assert_eq!(
            (subject.node_id.clone(), subject.role, subject.cluster_id.clone()),
            (node, NodeRole::Manager, cluster)
        );
        let renewal = subject.renew_at(1.0).duration_since(now).expect("later");
        assert!(renewal > 40 * DAY && renewal <= 61 * DAY, "{renewal:?}");
    }

    #[test]
    fn garbage_is_no_request() {
        let authority = Authority::generate(SystemTime::now()).expect("authority");
        let refused = authority.sign(
            "hello",
            &NodeId::from_random([3; 17]),
            NodeRole::Worker,
            &ClusterId::default(),
            SystemTime::now(),
            DAY,
        );
        assert!(refused.is_err());
    }

    #[test]
    fn the_public_parts_are_those_of_the_root() {
        let authority = Authority::generate(SystemTime::now()).expect("authority");
        let info = authority.tls_info().expect("info");
        assert!(info.trust_root.starts_with("-----BEGIN CERTIFICATE-----"));
        assert!(!info.cert_issuer_subject.is_empty() && !info.cert_issuer_public_key.is_empty());
    }
}

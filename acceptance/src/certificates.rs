//! Certificates for the API over TLS.

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use std::path::Path;

/// Writes `ca.crt`, plus `NAME.crt` and `NAME.key` for each common name. All are valid for 127.0.0.1.
pub fn write(dir: &Path, names: &[&str]) -> Result<(), Box<dyn std::error::Error>> {
    let (mut authority, key) = (CertificateParams::new([])?, KeyPair::generate()?);
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    std::fs::write(dir.join("ca.crt"), authority.self_signed(&key)?.pem())?;
    let issuer = Issuer::new(authority, key);
    for name in names {
        let (mut own, key) = (CertificateParams::new(["127.0.0.1".to_owned()])?, KeyPair::generate()?);
        own.distinguished_name.push(DnType::CommonName, *name);
        std::fs::write(dir.join(format!("{name}.crt")), own.signed_by(&key, &issuer)?.pem())?;
        std::fs::write(dir.join(format!("{name}.key")), key.serialize_pem())?;
    }
    Ok(())
}

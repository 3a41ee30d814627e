//! TLS configuration for etcd, built from user-supplied certificates.

use crate::error::{Error, Result};
use gantry_http_client::tls::{Trust, TrustError};
use gantry_model::store::StoreSpec;
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::fmt::Display;
use std::sync::Arc;

fn unusable(what: &str, reason: impl Display) -> Error {
    Error::invalid(format!("invalid {what} for etcd: {reason}"))
}

fn certificates(pem: &str, what: &str) -> Result<Vec<CertificateDer<'static>>> {
    let all = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    all.ok().filter(|all| !all.is_empty()).ok_or_else(|| unusable(what, "no PEM certificate found"))
}

/// Builds the TLS client configuration for `spec`.
pub fn config(spec: &StoreSpec) -> Result<Arc<ClientConfig>> {
    let authorities = (!spec.ca_cert.is_empty()).then(|| certificates(&spec.ca_cert, "--store-cacert"));
    let mut trust = Trust::new(authorities.transpose()?);
    if !spec.cert.is_empty() {
        let key = PrivateKeyDer::from_pem_slice(spec.key.as_bytes())
            .map_err(|_| unusable("--store-key", "expected a PEM private key without a passphrase"))?;
        trust = trust.with_identity(certificates(&spec.cert, "--store-cert")?, key);
    }
    let mut config = Arc::unwrap_or_clone(trust.verified(true).map_err(|error| match error {
        TrustError::Identity(cause) => unusable("--store-cert and --store-key pair", cause),
        error => Error::from_cause("configure TLS for etcd", &error),
    })?);
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

//! TLS to etcd, with the certificates that the user gave.

use crate::error::{Error, Result};
use crate::store::spec::StoreSpec;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use std::fmt::Display;
use std::sync::Arc;

fn unusable(what: &str, reason: impl Display) -> Error {
    Error::invalid(format!("use {what} for etcd: {reason}"))
}

fn certificates(pem: &str, what: &str) -> Result<Vec<CertificateDer<'static>>> {
    let all = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    all.ok().filter(|all| !all.is_empty()).ok_or_else(|| unusable(what, "it holds no certificate in PEM"))
}

/// The configuration for connections.
pub fn config(spec: &StoreSpec) -> Result<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(match spec.ca_cert.as_str() {
        "" => rustls_native_certs::load_native_certs().certs,
        pem => certificates(pem, "--store-cacert")?,
    });
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|e| Error::from_cause("configure TLS for etcd", &e))?
        .with_root_certificates(roots);
    let mut config = if spec.cert.is_empty() {
        builder.with_no_client_auth()
    } else {
        let key = PrivateKeyDer::from_pem_slice(spec.key.as_bytes()).map_err(|_| {
            unusable("--store-key", "it holds no private key in PEM, or one with a passphrase")
        })?;
        let chain = certificates(&spec.cert, "--store-cert")?;
        builder.with_client_auth_cert(chain, key).map_err(|e| unusable("--store-cert with --store-key", e))?
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

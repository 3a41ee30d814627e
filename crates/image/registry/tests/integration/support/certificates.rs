//! Test helpers for a private CA, its certificates and a `certs.d` directory.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use gantry_images::Registries;
use gantry_registry::Tls;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use tempfile::TempDir;

/// A certificate authority with a temporary directory for its files.
pub struct Authority {
    pub dir: TempDir,
    pub pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    pub fn new() -> Authority {
        let mut params = CertificateParams::new(Vec::<String>::new()).expect("parameters");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(rcgen::DnType::CommonName, "test authority");
        let key = KeyPair::generate().expect("key");
        let pem = params.self_signed(&key).expect("certificate").pem();
        Authority { dir: super::scratch(), pem, issuer: Issuer::new(params, key) }
    }

    /// Issues a certificate for `names` and returns the certificate and key paths.
    pub fn certificate(&self, names: &[&str]) -> (PathBuf, PathBuf) {
        self.certificate_of(CertificateParams::new(texts(names)).expect("parameters"))
    }

    pub fn certificate_of(&self, params: CertificateParams) -> (PathBuf, PathBuf) {
        let key = KeyPair::generate().expect("key");
        let signed = params.signed_by(&key, &self.issuer).expect("certificate");
        self.write(&signed.pem(), &key)
    }

    fn write(&self, certificate: &str, key: &KeyPair) -> (PathBuf, PathBuf) {
        let count = std::fs::read_dir(self.dir.path()).expect("folder").count();
        let paths = ["pem", "key"].map(|extension| self.dir.path().join(format!("{count}.{extension}")));
        std::fs::write(&paths[0], certificate).expect("write");
        std::fs::write(&paths[1], key.serialize_pem()).expect("write");
        let [certificate, key] = paths;
        (certificate, key)
    }

    /// Creates a self-signed CA certificate for use as a server certificate, like `openssl req -x509`.
    pub fn its_own_authority(&self, names: &[&str]) -> (PathBuf, PathBuf) {
        let mut params = CertificateParams::new(texts(names)).expect("parameters");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("key");
        let signed = params.self_signed(&key).expect("certificate");
        self.write(&signed.pem(), &key)
    }

    pub fn tls(&self, names: &[&str]) -> Tls {
        let (certificate, key) = self.certificate(names);
        Tls::open(&certificate, &key).expect("TLS")
    }
}

fn texts(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// A temporary equivalent of `/etc/docker/certs.d`.
pub struct CertsDir {
    pub dir: TempDir,
}

impl CertsDir {
    pub fn new() -> CertsDir {
        CertsDir { dir: super::scratch() }
    }

    pub fn put(&self, host: &str, name: &str, content: &str) {
        let dir = self.dir.path().join(host);
        std::fs::create_dir_all(&dir).expect("folder");
        std::fs::write(dir.join(name), content).expect("write");
    }

    pub fn take_over(&self, host: &str, name: &str, from: &Path) {
        self.put(host, name, &std::fs::read_to_string(from).expect("read"));
    }

    pub fn registries(&self) -> Registries {
        self.registries_with(|_| {})
    }

    /// Returns registry settings that use this directory, with `change` applied to the HTTP configuration.
    pub fn registries_with(&self, change: impl FnOnce(&mut gantry_http_client::Config)) -> Registries {
        let mut registries = Registries::default();
        registries.http.cert_dirs = vec![self.dir.path().to_owned()];
        change(&mut registries.http);
        registries
    }

    pub fn shared(&self) -> Arc<Registries> {
        Arc::new(self.registries())
    }
}

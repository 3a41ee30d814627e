//! Runs `gantry registry` on the first node with password authentication and a certificate from a private CA.

use crate::nodes::{Nodes, gantry};
use crate::wait;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Password of the user `anna`.
pub const PASSWORD: &str = "geheim";
/// Output of `htpasswd -nbB -C 4 anna geheim`.
pub(crate) const ANNA: &str = "anna:$2y$04$FfWUM.Ad0jBijjqTR9BJgOTBE/AECSkEPGQ48Q5j4ZppYX3x0tAA6\n";
/// The htpasswd entry for `bert`, with the password `anders`.
const BERT: &str = "bert:$2y$04$HcTd0YHF0wGPL7psgrureemnCqow.xrjqavxFfCRegMSKIqxs7vbS\n";

/// The running registry. It stops on drop.
pub struct PrivateRegistry {
    /// The registry's `address:port`.
    pub host: String,
    child: Child,
    authority: String,
    trusted: PathBuf,
    users: PathBuf,
}

impl PrivateRegistry {
    /// Starts the registry on the first node. Daemons do not trust its CA until [`Self::trust`] is called.
    pub fn start(nodes: &Nodes, port: u16) -> Self {
        let address = nodes.registry();
        let address = address.rsplit_once(':').map_or(address.as_str(), |(address, _)| address).to_owned();
        let host = format!("{address}:{port}");
        let dir = nodes.path(&format!("registry-{port}"));
        std::fs::create_dir_all(&dir).unwrap_or_else(|e| panic!("make {}: {e}", dir.display()));
        let write = |name: &str, text: &str| {
            let path = dir.join(name);
            std::fs::write(&path, text).unwrap_or_else(|e| panic!("write {}: {e}", path.display()));
            path
        };
        let made = certificates(&address).unwrap_or_else(|e| panic!("make certificates: {e}"));
        let (certificate, key) = (write("tls.crt", &made.certificate), write("tls.key", &made.key));
        let users = write("users", ANNA);
        let log = dir.join("log");
        let output = std::fs::File::create(&log).unwrap_or_else(|e| panic!("make {}: {e}", log.display()));
        let mut command = Command::new(gantry());
        command.args(["registry", "--listen", &host, "--data"]).arg(dir.join("data"));
        command.arg("--tls-cert").arg(certificate).arg("--tls-key").arg(key).arg("--htpasswd").arg(&users);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(output);
        let child = nodes.spawn_on(1, command);
        let registry =
            Self { trusted: nodes.certificates().join(&host), host, child, authority: made.authority, users };
        wait::until("the private registry is ready", Duration::from_secs(20), || {
            let text = std::fs::read_to_string(&log).unwrap_or_default();
            wait::that(text.contains("registry is ready"), text)
        });
        registry
    }

    /// Installs the CA certificate in the daemons' certificate directory.
    pub fn trust(&self) {
        let path = self.trusted.join("ca.crt");
        std::fs::create_dir_all(&self.trusted)
            .and_then(|()| std::fs::write(&path, &self.authority))
            .unwrap_or_else(|e| panic!("write {}: {e}", path.display()));
    }

    /// Replaces the user `anna` with `bert`, whose password is `anders`.
    pub fn exchange_users(&self) {
        std::fs::write(&self.users, BERT).unwrap_or_else(|e| panic!("write {}: {e}", self.users.display()));
    }

    /// Prefixes an image name with the registry's address.
    pub fn image(&self, rest: &str) -> String {
        format!("{}/{rest}", self.host)
    }
}

impl Drop for PrivateRegistry {
    fn drop(&mut self) {
        let _gone = self.child.kill();
        let _ended = self.child.wait();
        // The next registry on these nodes will have a different CA.
        let _ = std::fs::remove_dir_all(&self.trusted);
    }
}

pub(crate) struct Certificates {
    pub authority: String,
    pub certificate: String,
    pub key: String,
}

pub(crate) fn certificates(address: &str) -> Result<Certificates, rcgen::Error> {
    let mut params = CertificateParams::new(Vec::<String>::new())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(rcgen::DnType::CommonName, "private authority");
    let key = KeyPair::generate()?;
    let authority = params.self_signed(&key)?.pem();
    let issuer = Issuer::new(params, key);
    let key = KeyPair::generate()?;
    let signed = CertificateParams::new(vec![address.to_owned()])?.signed_by(&key, &issuer)?;
    Ok(Certificates { authority, certificate: signed.pem(), key: key.serialize_pem() })
}

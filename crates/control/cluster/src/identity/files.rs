//! On-disk storage of the node identity.
//!
//! The CA certificate has its own file. The node key and certificate share a second file, so a renewal
//! replaces both with one atomic rename. The key is encrypted with the [`Keystore`]'s data key.

use super::keystore::{Keystore, KeystoreError};
use super::{IdentityError, Subject, ca};
use crate::error::Error;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_model::id::NodeId;
use gantry_model::node::NodeRole;
use gantry_planner::ClusterRecord;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// Keystore label for sealing the private key.
const KEY_SEAL_LABEL: &str = "the node's private key";
const KEY_BEGIN: &str = "-----BEGIN GANTRY SEALED KEY-----";
const KEY_END: &str = "-----END GANTRY SEALED KEY-----";

/// Key, certificate and CA of this node.
#[derive(Clone, PartialEq, Eq)]
pub struct NodeIdentity {
    /// Identity stated in the certificate.
    pub subject: Subject,
    /// The trusted CA certificates, as PEM. There are two during a CA rotation.
    pub root_pem: String,
    /// The node's certificate chain, as PEM.
    pub certificate_pem: String,
    /// The node's key, as PEM.
    pub key_pem: String,
}

impl std::fmt::Debug for NodeIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeIdentity").field("subject", &self.subject).finish_non_exhaustive()
    }
}

impl NodeIdentity {
    /// Creates an identity from its PEM-encoded parts.
    ///
    /// # Errors
    ///
    /// Fails if `certificate_pem` is not a valid node certificate.
    pub fn new(root_pem: String, certificate_pem: String, key_pem: String) -> Result<Self, IdentityError> {
        let subject = Subject::of_der(&ca::der_of(&certificate_pem)?)?;
        Ok(Self { subject, root_pem, certificate_pem, key_pem })
    }

    /// Issues a manager's key and certificate directly from the cluster's CA. `life` overrides the lifetime
    /// in the cluster's spec.
    ///
    /// # Errors
    ///
    /// Fails if the CA is invalid or the key cannot be generated.
    pub fn self_issued(record: &ClusterRecord, node: &NodeId, life: Option<Duration>) -> Result<Self, Error> {
        let issue = || {
            let ((key_pem, csr_pem), cluster) = (ca::request()?, &record.cluster);
            let (now, life) = (SystemTime::now(), life.unwrap_or_else(|| ca::certificate_lifetime(record)));
            let authority = ca::Authority::from_record(record);
            let chain = authority.sign(&csr_pem, node, NodeRole::Manager, &cluster.id, now, life)?;
            Self::new(cluster.tls_info.trust_root.clone(), chain, key_pem)
        };
        issue().map_err(|e| Error::from_cause("issue this node's certificate", &e))
    }

    /// Loads the identity from `dir`, or returns `None` if there is none.
    ///
    /// # Errors
    ///
    /// Fails if the files are unreadable or malformed, or the key cannot be decrypted.
    pub fn load(dir: &Path, keystore: &Keystore) -> Result<Option<Self>, KeystoreError> {
        let (root, node) = (root_path(dir), node_path(dir));
        if !node.exists() || !root.exists() {
            return Ok(None);
        }
        let (root_pem, pair) = (read(&root)?, read(&node)?);
        let split = pair.find("-----BEGIN CERTIFICATE-----").ok_or_else(|| {
            IdentityError::Unreadable(format!("{} contains no certificate", node.display()))
        })?;
        let (key, certificate) = pair.split_at(split);
        let unreadable = |reason: &str| IdentityError::Unreadable(format!("{}: {reason}", node.display()));
        let text = key.trim().strip_prefix(KEY_BEGIN).and_then(|text| text.strip_suffix(KEY_END));
        let text = text.ok_or_else(|| unreadable("the file contains no sealed key"))?;
        let sealed = STANDARD.decode(text.trim()).map_err(|_| unreadable("the key is not valid base64"))?;
        let key = String::from_utf8(keystore.unseal(KEY_SEAL_LABEL, &sealed)?)
            .map_err(|_| unreadable("the key is not valid UTF-8"))?;
        Ok(Some(Self::new(root_pem, certificate.to_owned(), key)?))
    }

    /// Saves the identity to `dir`. A crash leaves either the old or the new identity.
    ///
    /// # Errors
    ///
    /// Fails if the key cannot be encrypted or the files cannot be written.
    pub fn save(&self, dir: &Path, keystore: &Keystore) -> Result<(), KeystoreError> {
        make_dir(dir)?;
        replace(&root_path(dir), self.root_pem.as_bytes())?;
        let key = STANDARD.encode(keystore.seal(KEY_SEAL_LABEL, self.key_pem.as_bytes())?);
        let pair = format!("{KEY_BEGIN}\n{key}\n{KEY_END}\n{}", self.certificate_pem);
        replace(&node_path(dir), pair.as_bytes()).map_err(Into::into)
    }
}

fn root_path(dir: &Path) -> PathBuf {
    dir.join("swarm-root-ca.crt")
}

fn node_path(dir: &Path) -> PathBuf {
    dir.join("swarm-node.pem")
}

fn failed<'a>(operation: &'static str, path: &'a Path) -> impl Fn(std::io::Error) -> IdentityError + 'a {
    move |cause| IdentityError::File { operation, path: path.display().to_string(), cause }
}

fn read(path: &Path) -> Result<String, IdentityError> {
    std::fs::read_to_string(path).map_err(failed("read", path))
}

/// Creates a directory and any missing parents with mode 0700.
///
/// # Errors
///
/// Returns [`IdentityError::File`] if a directory cannot be created.
pub fn make_dir(dir: &Path) -> Result<(), IdentityError> {
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .map_err(failed("create directory", dir))
}

/// Atomically and durably replaces a file, with mode 0600.
///
/// # Errors
///
/// Fails if the temporary file cannot be written or renamed, or the directory cannot be synced.
pub fn replace(path: &Path, content: &[u8]) -> Result<(), IdentityError> {
    // Concurrent writers must not share a temporary file.
    static WRITER: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    gantry_task::block_in_place(|| {
        let _guard = WRITER.lock();
        gantry_linux::file::replace_durably(path, content).map_err(failed("replace", path))
    })
}

/// Removes a file or directory using `operation`, ignoring a missing path.
pub(crate) fn remove(path: &Path, operation: impl Fn(&Path) -> std::io::Result<()>) -> Result<(), Error> {
    match operation(path) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            Err(Error::from_cause(format!("remove {}", path.display()), &e))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::id::ClusterId;

    #[test]
    fn an_identity_comes_back_from_disk() {
        let dir = tempfile::tempdir().expect("folder");
        let keystore = Keystore::open(dir.path(), None).expect("vault");
        assert_eq!(NodeIdentity::load(dir.path(), &keystore).expect("load"), None);
        let now = SystemTime::now();
        let authority = ca::Authority::generate(now).expect("authority");
        let (key, csr) = ca::request().expect("request");
        let (node, cluster) = (NodeId::from_random([1; 17]), ClusterId::from_random([2; 17]));
        let pem = authority
            .sign(&csr, &node, NodeRole::Worker, &cluster, now, Duration::from_secs(3600))
            .expect("sign");
        let identity = NodeIdentity::new(authority.root_pem.clone(), pem, key).expect("identity");
        identity.save(dir.path(), &keystore).expect("save");
        let loaded = NodeIdentity::load(dir.path(), &keystore).expect("load").expect("there");
        assert_eq!(loaded.subject, identity.subject);
        assert_eq!(loaded.certificate_pem, identity.certificate_pem);
        assert_eq!(loaded.key_pem.trim_end(), identity.key_pem.trim_end());
        use std::os::unix::fs::PermissionsExt;
        let written = std::fs::read_to_string(node_path(dir.path())).expect("file");
        assert!(!written.contains("PRIVATE KEY"), "{written}");
        let mode = std::fs::metadata(node_path(dir.path())).expect("metadata").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
}

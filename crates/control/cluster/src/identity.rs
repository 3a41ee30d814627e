//! Node identity: the cluster CA, join tokens, node certificates and TLS configurations.
//!
//! A certificate's subject holds the node ID (CN), role (OU) and cluster ID (O). The certificate also lists
//! the role and the node ID as DNS names. To accept any manager, a TLS client uses the manager role as the
//! server name. To accept only a specific node, the client uses that node's ID.

pub mod ca;
pub mod files;
pub mod keystore;
pub mod rotation;
pub mod tls;
pub mod token;

use gantry_model::id::{ClusterId, NodeId};
use gantry_model::node::NodeRole;
use std::time::{Duration, SystemTime};
use x509_parser::prelude::{FromDer, X509Certificate};

/// How far certificates are backdated to tolerate clock skew between nodes.
pub const BACKDATE: Duration = Duration::from_secs(3600);

/// An error in handling a certificate, key or token.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// Generating, parsing or signing with rcgen failed.
    #[error("{operation}")]
    Certificate {
        /// The operation that failed.
        operation: &'static str,
        /// The underlying rcgen error.
        #[source]
        cause: rcgen::Error,
    },
    /// Building a TLS configuration failed.
    #[error("{operation}")]
    Tls {
        /// The operation that failed.
        operation: &'static str,
        /// The underlying rustls error.
        #[source]
        cause: rustls::Error,
    },
    /// A certificate that cannot be read or lacks a field.
    #[error("failed to read the certificate: {0}")]
    Unreadable(String),
    /// The join token is malformed.
    #[error("invalid join token")]
    Token,
    /// The remote CA does not match the fingerprint in the join token.
    #[error("remote CA does not match fingerprint. Expected: {expected}, got: {found}")]
    Fingerprint {
        /// The CA certificate digest stated in the join token.
        expected: String,
        /// The digest of the CA certificate that the remote manager presented.
        found: String,
    },
    /// A filesystem operation failed.
    #[error("{operation} {path}")]
    File {
        /// The operation that failed.
        operation: &'static str,
        /// Path of the file or directory.
        path: String,
        /// The underlying I/O error.
        #[source]
        cause: std::io::Error,
    },
    /// The system random number generator failed.
    #[error("failed to generate random bytes")]
    Random(#[source] getrandom::Error),
}

/// Returns the certificate OU for `role`. The names match SwarmKit's.
pub fn role_unit(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Manager => "swarm-manager",
        NodeRole::Worker => "swarm-worker",
    }
}

/// The identity and validity period stated in a node certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    /// Node ID, from the common name.
    pub node_id: NodeId,
    /// Node role, from the organizational unit.
    pub role: NodeRole,
    /// Cluster ID, from the organization.
    pub cluster_id: ClusterId,
    /// Start of the certificate's validity.
    pub not_before: SystemTime,
    /// End of the certificate's validity.
    pub not_after: SystemTime,
}

impl Subject {
    /// Parses the subject of a DER certificate that TLS has already verified.
    ///
    /// # Errors
    ///
    /// Fails if the certificate is malformed or lacks a valid node ID, role or cluster ID.
    pub fn of_der(der: &[u8]) -> Result<Self, IdentityError> {
        let unreadable = |what: &str| IdentityError::Unreadable(what.to_owned());
        let (_, certificate) =
            X509Certificate::from_der(der).map_err(|e| IdentityError::Unreadable(e.to_string()))?;
        let subject = certificate.subject();
        let first = |mut values: Box<dyn Iterator<Item = Option<String>> + '_>| values.next().flatten();
        let common = first(Box::new(subject.iter_common_name().map(|v| v.as_str().ok().map(str::to_owned))));
        let unit =
            first(Box::new(subject.iter_organizational_unit().map(|v| v.as_str().ok().map(str::to_owned))));
        let organisation =
            first(Box::new(subject.iter_organization().map(|v| v.as_str().ok().map(str::to_owned))));
        let role = match unit.as_deref() {
            Some("swarm-manager") => NodeRole::Manager,
            Some("swarm-worker") => NodeRole::Worker,
            _ => return Err(unreadable("the certificate's organizational unit is not a valid role")),
        };
        let node_id = common
            .and_then(|text| NodeId::parse(&text).ok())
            .ok_or_else(|| unreadable("the certificate's common name is not a valid node ID"))?;
        let cluster_id = organisation
            .and_then(|text| ClusterId::parse(&text).ok())
            .ok_or_else(|| unreadable("the certificate's organization is not a valid cluster ID"))?;
        let validity = certificate.validity();
        Ok(Self {
            node_id,
            role,
            cluster_id,
            not_before: instant(validity.not_before.timestamp()),
            not_after: instant(validity.not_after.timestamp()),
        })
    }

    /// Returns whether the certificate is valid at `now`.
    pub fn is_valid_at(&self, now: SystemTime) -> bool {
        (self.not_before..=self.not_after).contains(&now)
    }

    /// Returns the time at which to renew the certificate. `jitter` is a number from 0 to 1. With 0, renewal
    /// is due after half of the certificate's lifetime. With 1, renewal is due after two thirds.
    pub fn renew_at(&self, jitter: f64) -> SystemTime {
        let start = self.not_before + BACKDATE;
        let life = self.not_after.duration_since(start).unwrap_or_default();
        start + life.mul_f64(0.5 + jitter.clamp(0.0, 1.0) / 6.0)
    }
}

fn instant(unix: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(u64::try_from(unix).unwrap_or(0))
}

/// Returns `N` random bytes from the kernel.
///
/// # Errors
///
/// Fails if the system random number generator fails.
pub fn random<const N: usize>() -> Result<[u8; N], IdentityError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(IdentityError::Random)?;
    Ok(bytes)
}

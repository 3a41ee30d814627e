//! Errors from reading the signature policy and from verifying the signatures of an image.

use std::path::PathBuf;

/// Why an image is not accepted.
#[derive(Debug, thiserror::Error)]
pub enum SignatureError {
    /// The rules can't be read. Then no image is pulled.
    #[error(transparent)]
    Policy(#[from] PolicyError),
    /// It lacks a signature that its rule needs.
    #[error("image {image} is refused: the rule for {rule} {wanted}; {found}")]
    Refused {
        /// Its name.
        image: String,
        /// The rule's pattern.
        rule: String,
        /// What is missing.
        wanted: String,
        /// What is there instead.
        found: String,
    },
    /// There is nothing to verify.
    #[error(
        "verify {0}: no rule needs a signature for this name (see signature-policy in the daemon's settings)"
    )]
    NoRule(String),
    /// There are no rules at all.
    #[error(
        "verify {0}: this daemon has no signature policy, and pulls every image (set signature-policy in daemon.json)"
    )]
    NoPolicy(String),
}

/// Why a policy can't be used.
#[derive(Debug, thiserror::Error)]
#[error("read the signature policy {}", path.display())]
pub struct PolicyError {
    pub(crate) path: PathBuf,
    #[source]
    pub(crate) source: Box<dyn std::error::Error + Send + Sync>,
}

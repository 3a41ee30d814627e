//! Errors from reading the signature policy and from verifying the signatures of an image.

use std::path::PathBuf;

use rustls::pki_types::pem;
use x509_parser::error::X509Error;

/// A signature verification failure.
#[derive(Debug, thiserror::Error)]
pub enum SignatureError {
    /// The policy could not be loaded, which blocks all pulls.
    #[error(transparent)]
    Policy(#[from] PolicyError),
    /// The image lacks a signature that the matching policy rule requires.
    #[error("image {image} was rejected: the rule for {rule} {wanted}; {found}")]
    Refused {
        /// Name of the image.
        image: String,
        /// The rule's pattern.
        rule: String,
        /// Description of the unmet requirement.
        wanted: String,
        /// Description of the signatures that were found.
        found: String,
    },
    /// No rule requires a signature for this image.
    #[error(
        "cannot verify {0}: no rule requires a signature for this image name. The rules are configured by \
         signature-policy in daemon.json"
    )]
    NoRule(String),
    /// No signature policy is configured.
    #[error(
        "cannot verify {0}: this daemon has no signature policy and accepts every image. To verify \
         signatures, set signature-policy in daemon.json"
    )]
    NoPolicy(String),
}

/// An error loading the signature policy.
#[derive(Debug, thiserror::Error)]
#[error("failed to read the signature policy {}", path.display())]
pub struct PolicyError {
    pub(crate) path: PathBuf,
    #[source]
    pub(crate) source: Box<InvalidPolicy>,
}

/// The reason a policy file is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidPolicy {
    #[error(transparent)]
    Read(#[from] std::io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("invalid rule for {images}")]
    Rule { images: String, source: RuleError },
    #[error(
        "the rule for {images} is shadowed by the earlier rule for {earlier}, so the later rule would \
         never apply"
    )]
    Shadowed { images: String, earlier: String },
}

/// The reason a policy rule is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RuleError {
    #[error("the rule requires signatures from all signers, but its list of signers is empty")]
    NoSigners,
    #[error("it lists signers but requires no signature")]
    UnusedSigners,
    #[error("expected *, REGISTRY/PATH/* or a name without a tag")]
    Pattern,
    #[error(
        "a signer must have either `key` or `authority`. The fields `identity` and `subject` are only \
         allowed if the signer has `authority`"
    )]
    SignerFields,
    #[error("failed to read {}", path.display())]
    KeyFile { path: PathBuf, source: KeyFileError },
}

/// An error in a signer's public key or CA certificate file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyFileError {
    #[error("no PUBLIC KEY block found in the file (private keys are not accepted)")]
    NoPublicKey,
    #[error("no certificate found")]
    NoCertificate,
    #[error(transparent)]
    Pem(#[from] pem::Error),
    #[error(transparent)]
    Der(x509_parser::nom::Err<X509Error>),
    #[error(transparent)]
    Unsupported(#[from] UnsupportedKey),
}

/// A public key with an algorithm that is not supported.
#[derive(Debug, thiserror::Error)]
#[error("unsupported key type: expected P-256, P-384, RSA or Ed25519")]
pub(crate) struct UnsupportedKey;

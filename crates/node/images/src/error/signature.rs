//! Errors from reading the signature policy and from verifying the signatures of an image.

use std::path::PathBuf;

use rustls::pki_types::pem;
use x509_parser::error::X509Error;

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
    pub(crate) source: Box<InvalidPolicy>,
}

/// What is wrong with a policy file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidPolicy {
    #[error(transparent)]
    Read(#[from] std::io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("the rule for {images}")]
    Rule { images: String, source: RuleError },
    #[error("the rule for {images} never counts, because that for {earlier} comes first")]
    Shadowed { images: String, earlier: String },
}

/// What is wrong with one rule of a policy.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RuleError {
    #[error("it needs all signers, and names none")]
    NoSigners,
    #[error("it needs nothing, and names signers")]
    UnusedSigners,
    #[error("expected *, REGISTRY/PATH/* or a name without a tag")]
    Pattern,
    #[error("a signer has either a key or an authority; identity and subject go with an authority")]
    SignerFields,
    #[error("read {}", path.display())]
    KeyFile { path: PathBuf, source: KeyFileError },
}

/// What is wrong with the public key or the CA certificates of a signer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyFileError {
    #[error("it has no PUBLIC KEY; a private one does not belong here")]
    NoPublicKey,
    #[error("it has no certificate")]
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
#[error("the key is none of P-256, P-384, RSA and Ed25519")]
pub(crate) struct UnsupportedKey;

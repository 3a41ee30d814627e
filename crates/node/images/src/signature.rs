//! Image signature verification (docs/guides/image-signatures.md).
//!
//! - `policy` selects the rule for an image name.
//! - `find` fetches the signatures from the registry.
//! - `cosign` and `notation` parse them into a [`Signature`] and check that it covers the right digest.
//! - `signer` verifies a signature against a key or CA, and `tally` assigns signatures to the rule's signers.
//!
//! Registry data is untrusted and limited in count and size. A malformed signature is skipped rather than
//! treated as fatal.

mod cosign;
mod find;
mod notation;
mod policy;
mod signer;
mod tally;

use gantry_model::digest::Digest;
use gantry_model::error::chain;
use gantry_model::reference::Reference;
use jiff::Timestamp;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem;

pub use crate::client::Refusal;
use crate::client::{Client, ClientError};
pub use crate::error::{PolicyError, SignatureError};
pub use policy::Policy;
pub(crate) use policy::Rule;
use tally::Tally;

/// Maximum number of rejection reasons in an error message.
const MAX_REASONS: usize = 5;
const MAX_REASON_LEN: usize = 300;

/// A signature that a rule accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcceptedSignature {
    /// The signer's name in the rule.
    pub signer: String,
    /// The signature format, such as `cosign` or `notation JWS`.
    pub format: &'static str,
    /// Digest of the signed index or platform manifest.
    pub digest: Digest,
}

/// A parsed but unverified signature.
struct Signature {
    format: &'static str,
    family: Family,
    /// The bytes that are signed.
    message: Vec<u8>,
    value: Vec<u8>,
    /// The certificate chain, leaf first. Empty for key-based signatures.
    chain: Vec<CertificateDer<'static>>,
}

/// The tool whose signing conventions apply. cosign and Notation differ in RSA padding and ECDSA encoding.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Family {
    Cosign,
    Notation,
}

/// A defect that makes a signature unusable, regardless of the signer.
#[derive(Debug, thiserror::Error)]
enum Rejection {
    #[error("failed to list the signatures")]
    List(#[source] crate::error::Error),
    #[error("failed to fetch a signature")]
    Fetch(#[source] ClientError),
    #[error("the image has too many signatures, so only the first {0} were read")]
    TooMany(usize),
    #[error("{document} is not valid")]
    Json { document: &'static str, source: serde_json::Error },
    #[error("found a signature for a different image ({0})")]
    OtherImage(String),
    #[error("a cosign signature has a missing or malformed field")]
    MissingPart,
    #[error("a signed payload is not an image signature")]
    PayloadType,
    #[error("a signature has an invalid certificate")]
    Certificate(#[source] pem::Error),
    #[error("a Sigstore bundle is an attestation, not a signature")]
    Attestation,
    #[error("a JWS envelope is not valid")]
    Jws(#[source] base64::DecodeError),
    #[error("a COSE envelope is not valid")]
    Cose,
    #[error("a signature uses an unknown type or signing scheme (type {content_type}, scheme {scheme})")]
    UnknownType { content_type: String, scheme: String },
    #[error("a signature has the unsupported critical header {0}")]
    CriticalHeader(String),
    #[error("a signature expired at {0}")]
    Expired(Timestamp),
}

/// A parsed signature or the reason it was rejected.
type ParsedSignature = Result<Signature, Rejection>;

impl Rule {
    /// Returns the signatures that satisfy the rule. `digests` lists the digests that identify the image. A
    /// signer needs to have signed only one of these digests.
    pub(crate) async fn check(
        &self,
        client: &Client,
        reference: &Reference,
        digests: &[Digest],
    ) -> Result<Vec<AcceptedSignature>, SignatureError> {
        let (mut tally, now) = (Tally::new(self.signers.len()), Timestamp::now());
        for digest in digests.iter().filter(|_| !self.signers.is_empty()) {
            for reading in find::all(client, digest, now).await {
                match reading {
                    Ok(signature) => self.evaluate(&signature, digest, now, &mut tally),
                    Err(reason) => tally.reasons.push((None, chain(&reason))),
                }
                // Yield, because verifying hundreds of RSA signatures would block the runtime.
                tokio::task::yield_now().await;
            }
            let accepted: Vec<AcceptedSignature> = tally.accepted().into_iter().flatten().cloned().collect();
            if self.is_met(accepted.len()) {
                return Ok(accepted);
            }
        }
        Err(self.refusal(reference, &tally))
    }

    fn evaluate(&self, signature: &Signature, digest: &Digest, now: Timestamp, tally: &mut Tally) {
        for (number, signer) in self.signers.iter().enumerate() {
            let (name, format) = (&signer.name, signature.format);
            let reason = match signer.has_made(signature, now) {
                Ok(key) => {
                    tally.fitting[number]
                        .push((key, AcceptedSignature { signer: name.clone(), format, digest: *digest }));
                    // Reported only if this signer ends up without a signature.
                    format!(
                        "a signature ({format}) matches {name}, but the signing key is already counted for \
                         another signer. Each signer needs a distinct key"
                    )
                }
                Err(reason) => {
                    format!("a signature ({format}) does not match signer {name}: {}", chain(&reason))
                }
            };
            tally.reasons.push((Some(number), reason));
        }
    }

    fn refusal(&self, reference: &Reference, tally: &Tally) -> SignatureError {
        let accepted = tally.accepted();
        let missing = self.signers.iter().zip(&accepted).filter(|(_, found)| found.is_none());
        let missing: Vec<&str> = missing.map(|(signer, _)| signer.name.as_str()).collect();
        let reasons =
            tally.reasons.iter().filter(|(signer, _)| signer.is_none_or(|at| accepted[at].is_none()));
        SignatureError::Refused {
            image: reference.familiar(),
            rule: self.images.clone(),
            wanted: self.wanted(&missing),
            found: format_reasons(reasons.map(|(_, reason)| reason.clone()).collect(), &missing),
        }
    }
}

/// Formats the rejection reasons as one line that is safe to print to a terminal.
fn format_reasons(mut reasons: Vec<String>, missing: &[&str]) -> String {
    reasons.sort();
    reasons.dedup();
    let plain = |reason: &String| {
        reason.chars().filter(|one| !one.is_control()).take(MAX_REASON_LEN).collect::<String>()
    };
    match reasons.as_slice() {
        _ if missing.is_empty() => "the rule lists no signers".to_owned(),
        [] => "no signature was found".to_owned(),
        all => all.iter().take(MAX_REASONS).map(plain).collect::<Vec<_>>().join("; "),
    }
}

/// Parses JSON, mapping errors to a [`Rejection`].
fn parse<'a, T: serde::Deserialize<'a>>(document: &'static str, text: &'a [u8]) -> Result<T, Rejection> {
    serde_json::from_slice(text).map_err(|source| Rejection::Json { document, source })
}

/// Checks that the signed digest equals `digest`. Without this check, a valid signature copied from another
/// image would be accepted.
fn is_about(signed: &str, digest: &Digest) -> Result<(), Rejection> {
    if signed == digest.to_string() { Ok(()) } else { Err(Rejection::OtherImage(signed.to_owned())) }
}

//! Signed images: whose signatures an image needs, and whether it has them (docs/signatures.md).
//!
//! `policy` finds the rule for a name. `find` fetches what the registry has, and `cosign` and `notation` read it into one
//! form, a [`Signature`] that is known to be about the right digest. `signer` says who has made it, and `tally` for whom it
//! counts. Everything from the registry is foreign: it is limited in number and size, and a signature that can't be read is only one that does not count.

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

/// The most reasons in an error, and the most characters of each.
const MAX_REASONS: usize = 5;
const MAX_REASON_LEN: usize = 300;

/// A signature that a rule accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcceptedSignature {
    /// The rule's name for who has made it.
    pub signer: String,
    /// Its format.
    pub format: &'static str,
    /// What it signs: the index, or the manifest of one platform.
    pub digest: Digest,
}

/// What a signature says, before anybody is believed.
struct Signature {
    format: &'static str,
    family: Family,
    /// The bytes that are signed.
    message: Vec<u8>,
    value: Vec<u8>,
    /// The signer's certificate first. Empty for a plain key.
    chain: Vec<CertificateDer<'static>>,
}

/// How a key is used. The two tools pad for RSA and write ECDSA's numbers in different ways.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Family {
    Cosign,
    Notation,
}

/// Why a signature in the registry counts for no signer.
#[derive(Debug, thiserror::Error)]
enum Rejection {
    #[error("list the signatures")]
    List(#[source] crate::error::Error),
    #[error("fetch a signature")]
    Fetch(#[source] ClientError),
    #[error("only {0} signatures were read")]
    TooMany(usize),
    #[error("{document} is not valid")]
    Json { document: &'static str, source: serde_json::Error },
    #[error("a signature is for another image, {0}")]
    OtherImage(String),
    #[error("a signature of cosign lacks a part")]
    MissingPart,
    #[error("a payload is not that of an image's signature")]
    PayloadType,
    #[error("a signature's certificate")]
    Certificate(#[source] pem::Error),
    #[error("a bundle is an attestation and no signature")]
    Attestation,
    #[error("a JWS envelope is not valid")]
    Jws(#[source] base64::DecodeError),
    #[error("a COSE envelope is not valid")]
    Cose,
    #[error("a signature has the unknown type {content_type} or scheme {scheme}")]
    UnknownType { content_type: String, scheme: String },
    #[error("a signature has the critical header {0}, which is not supported")]
    CriticalHeader(String),
    #[error("a signature has expired at {0}")]
    Expired(Timestamp),
}

/// A signature, or why it does not count.
type ParsedSignature = Result<Signature, Rejection>;

impl Rule {
    /// Returns the signatures by which an image meets the rule. Each of the digests determines all of its content.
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
                // Some hundred signatures of RSA take a while.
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
                    // This is told only if the signer is missing all the same.
                    format!("a signature ({format}) fits {name}, but its key counts for another signer")
                }
                Err(reason) => format!("a signature ({format}) is not by {name}: {}", chain(&reason)),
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

/// The reasons as one line for a terminal.
fn format_reasons(mut reasons: Vec<String>, missing: &[&str]) -> String {
    reasons.sort();
    reasons.dedup();
    let plain = |reason: &String| {
        reason.chars().filter(|one| !one.is_control()).take(MAX_REASON_LEN).collect::<String>()
    };
    match reasons.as_slice() {
        _ if missing.is_empty() => "no signature can change that".to_owned(),
        [] => "there is none".to_owned(),
        all => all.iter().take(MAX_REASONS).map(plain).collect::<Vec<_>>().join("; "),
    }
}

/// Reads JSON for a [`ParsedSignature`].
fn parse<'a, T: serde::Deserialize<'a>>(document: &'static str, text: &'a [u8]) -> Result<T, Rejection> {
    serde_json::from_slice(text).map_err(|source| Rejection::Json { document, source })
}

/// Refuses a signature of something else, which anybody can copy beside an image.
fn is_about(signed: &str, digest: &Digest) -> Result<(), Rejection> {
    if signed == digest.to_string() { Ok(()) } else { Err(Rejection::OtherImage(signed.to_owned())) }
}

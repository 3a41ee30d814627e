//! Discovers signatures through cosign's `sha256-….sig` tag and through referrers.

use gantry_model::digest::Digest;
use jiff::Timestamp;

use super::{ParsedSignature, Rejection, cosign, notation, parse};
use crate::client::{Client, ClientError};
use crate::oci::{Descriptor, Manifest};
use crate::referrer;

/// Maximum number of signatures read for one image digest. The same limit applies to the manifests that
/// contain them.
const MAX_SIGNATURES: usize = 100;
const MAX_SIGNATURE_SIZE: u64 = 256 << 10;

/// Artifact types that may contain signatures. The empty config's media type is included because some clients
/// use that type as the artifact type of a signature bundle.
const ARTIFACT_TYPES: [&str; 4] = [
    cosign::BUNDLE,
    notation::ARTIFACT,
    "application/vnd.dev.cosign.artifact.sig.v1+json",
    "application/vnd.oci.empty.v1+json",
];

/// Fetches all signatures of `digest`. Fetch errors are returned as rejections.
pub(super) async fn all(client: &Client, digest: &Digest, now: Timestamp) -> Vec<ParsedSignature> {
    let (mut readings, mut selectors) = (Vec::new(), vec![format!("sha256-{}.sig", digest.hex())]);
    match referrer::for_subject(client, digest).await {
        Ok(listed) => {
            selectors.extend(listed.iter().filter(|it| may_sign(it)).map(|it| it.digest.to_string()))
        }
        Err(error) => readings.push(Err(Rejection::List(error))),
    }
    for selector in selectors.iter().take(MAX_SIGNATURES) {
        match collect(client, selector, digest, now, &mut readings).await {
            Ok(()) | Err(ClientError::NotFound { .. }) => {}
            Err(error) => {
                let is_transient = error.is_transient();
                readings.push(Err(Rejection::Fetch(error)));
                // Stop early: every further request to a failing registry would go through all its retries.
                if is_transient {
                    break;
                }
            }
        }
        if readings.len() >= MAX_SIGNATURES {
            readings.push(Err(Rejection::TooMany(MAX_SIGNATURES)));
            break;
        }
    }
    readings
}

/// Adds the signatures in one manifest.
async fn collect(
    client: &Client,
    selector: &str,
    digest: &Digest,
    now: Timestamp,
    readings: &mut Vec<ParsedSignature>,
) -> Result<(), ClientError> {
    match parse::<Manifest>("a signature's manifest", &client.manifest(selector).await?.content) {
        Err(reason) => readings.push(Err(reason)),
        Ok(manifest) => {
            // cosign appends, so the newest signature is the last.
            let layers = manifest.layers.iter().rev().filter(|layer| is_signature(layer));
            for layer in layers.take(MAX_SIGNATURES.saturating_sub(readings.len())) {
                readings.push(read(
                    layer,
                    client.small_blob(&layer.digest, MAX_SIGNATURE_SIZE).await?,
                    digest,
                    now,
                ));
            }
        }
    }
    Ok(())
}

fn may_sign(listed: &Descriptor) -> bool {
    let predicate = listed.annotations.as_ref().and_then(|all| all.get("dev.sigstore.bundle.predicateType"));
    predicate.is_none_or(|predicate| predicate == cosign::SIGN_PREDICATE)
        && listed
            .artifact_type
            .as_ref()
            .is_none_or(|kind| ARTIFACT_TYPES.iter().any(|known| kind.starts_with(known)))
}

fn is_signature(layer: &Descriptor) -> bool {
    let kind = layer.media_type.as_str();
    [cosign::SIMPLE, notation::JWS, notation::COSE].contains(&kind) || kind.starts_with(cosign::BUNDLE)
}

fn read(layer: &Descriptor, content: Vec<u8>, digest: &Digest, now: Timestamp) -> ParsedSignature {
    match layer.media_type.as_str() {
        cosign::SIMPLE => cosign::simple(content, &layer.annotations.clone().unwrap_or_default(), digest),
        notation::JWS => notation::jws(&content, digest, now),
        notation::COSE => notation::cose(&content, digest, now),
        _ => cosign::bundle(&content, digest),
    }
}

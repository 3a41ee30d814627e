//! Parsers for cosign's two formats: simple signing and Sigstore bundles.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use gantry_model::digest::Digest;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::Value;

use super::{Family, ParsedSignature, Rejection, Signature, is_about, parse};

pub(super) const SIMPLE: &str = "application/vnd.dev.cosign.simplesigning.v1+json";
/// Media type prefix shared by all bundle versions.
pub(super) const BUNDLE: &str = "application/vnd.dev.sigstore.bundle";
/// Predicate type that identifies a bundle as a signature. A bundle with any other predicate type is an
/// attestation, and does not mean that the signer approved the image.
pub(super) const SIGN_PREDICATE: &str = "https://sigstore.dev/cosign/sign/v1";
const STATEMENT: &str = "application/vnd.in-toto+json";

fn decode(text: Option<&str>) -> Result<Vec<u8>, Rejection> {
    text.and_then(|text| STANDARD.decode(text).ok()).ok_or(Rejection::MissingPart)
}

pub(super) fn simple(
    payload: Vec<u8>,
    annotations: &BTreeMap<String, String>,
    digest: &Digest,
) -> ParsedSignature {
    let said: Value = parse("the payload of a signature", &payload)?;
    if said["critical"]["type"] != "cosign container image signature" {
        return Err(Rejection::PayloadType);
    }
    is_about(said["critical"]["image"]["docker-manifest-digest"].as_str().unwrap_or_default(), digest)?;
    let value = decode(annotations.get("dev.cosignproject.cosign/signature").map(String::as_str))?;
    let texts =
        ["dev.sigstore.cosign/certificate", "dev.sigstore.cosign/chain"].map(|key| annotations.get(key));
    let chain = texts.into_iter().flatten().flat_map(|text| CertificateDer::pem_slice_iter(text.as_bytes()));
    let chain = chain.collect::<Result<_, _>>().map_err(Rejection::Certificate)?;
    Ok(Signature { format: "cosign", family: Family::Cosign, message: payload, value, chain })
}

pub(super) fn bundle(text: &[u8], digest: &Digest) -> ParsedSignature {
    let bundle: Value = parse("a bundle", text)?;
    let (envelope, material) = (&bundle["dsseEnvelope"], &bundle["verificationMaterial"]);
    let payload = decode(envelope["payload"].as_str())?;
    let said: Value = parse("the statement of a bundle", &payload)?;
    if said["predicateType"] != SIGN_PREDICATE {
        return Err(Rejection::Attestation);
    }
    is_about(
        &format!("sha256:{}", said["subject"][0]["digest"]["sha256"].as_str().unwrap_or_default()),
        digest,
    )?;
    let older = material["x509CertificateChain"]["certificates"].as_array().into_iter().flatten();
    let chain = material.get("certificate").into_iter().chain(older);
    let chain = chain.map(|one| decode(one["rawBytes"].as_str()).map(CertificateDer::from));
    // DSSE pre-authentication encoding. Using the expected type makes any other payload type fail
    // verification.
    let head = format!("DSSEv1 {} {STATEMENT} {} ", STATEMENT.len(), payload.len());
    Ok(Signature {
        format: "cosign bundle",
        family: Family::Cosign,
        message: [head.into_bytes(), payload].concat(),
        value: decode(envelope["signatures"][0]["sig"].as_str())?,
        chain: chain.collect::<Result<_, _>>()?,
    })
}

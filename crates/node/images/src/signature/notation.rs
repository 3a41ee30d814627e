//! Parsers for Notary Project signature envelopes: JWS (RFC 7515) and COSE (RFC 9052).

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ciborium::Value as Cbor;
use gantry_model::digest::Digest;
use jiff::Timestamp;
use rustls::pki_types::CertificateDer;
use serde::Deserialize;

use super::{Family, ParsedSignature, Rejection, Signature, is_about, parse};

pub(super) const ARTIFACT: &str = "application/vnd.cncf.notary.signature";
pub(super) const JWS: &str = "application/jose+json";
pub(super) const COSE: &str = "application/cose";
const PAYLOAD: &str = "application/vnd.cncf.notary.payload.v1+json";
const SCHEME: &str = "io.cncf.notary.signingScheme";
const EXPIRY: &str = "io.cncf.notary.expiry";

/// The signed headers.
#[derive(Deserialize)]
struct Protected {
    cty: String,
    /// Critical headers, which a verifier must understand.
    crit: Vec<String>,
    #[serde(rename = "io.cncf.notary.signingScheme")]
    scheme: String,
    #[serde(rename = "io.cncf.notary.expiry")]
    expiry: Option<Timestamp>,
}

impl Protected {
    fn check(&self, payload: &[u8], digest: &Digest, now: Timestamp) -> Result<(), Rejection> {
        if self.cty != PAYLOAD || self.scheme != "notary.x509" {
            return Err(Rejection::UnknownType {
                content_type: self.cty.clone(),
                scheme: self.scheme.clone(),
            });
        }
        if let Some(unknown) = self.crit.iter().find(|name| ![SCHEME, EXPIRY].contains(&name.as_str())) {
            return Err(Rejection::CriticalHeader(unknown.clone()));
        }
        if let Some(expiry) = self.expiry.filter(|expiry| *expiry <= now) {
            return Err(Rejection::Expired(expiry));
        }
        let said: serde_json::Value = parse("the payload of a signature", payload)?;
        is_about(said["targetArtifact"]["digest"].as_str().unwrap_or_default(), digest)
    }
}

pub(super) fn jws(text: &[u8], digest: &Digest, now: Timestamp) -> ParsedSignature {
    #[derive(Deserialize)]
    struct Envelope {
        protected: String,
        payload: String,
        signature: String,
        header: Header,
    }
    #[derive(Deserialize)]
    struct Header {
        x5c: Vec<String>,
    }
    let envelope: Envelope = parse("a JWS envelope", text)?;
    let decode = |text: &str| URL_SAFE_NO_PAD.decode(text).map_err(Rejection::Jws);
    let protected: Protected = parse("the header of a JWS envelope", &decode(&envelope.protected)?)?;
    protected.check(&decode(&envelope.payload)?, digest, now)?;
    let chain = envelope.header.x5c.iter().map(|text| STANDARD.decode(text).map(CertificateDer::from));
    Ok(Signature {
        format: "notation JWS",
        family: Family::Notation,
        message: format!("{}.{}", envelope.protected, envelope.payload).into_bytes(),
        value: decode(&envelope.signature)?,
        chain: chain.collect::<Result<_, _>>().map_err(Rejection::Jws)?,
    })
}

pub(super) fn cose(bytes: &[u8], digest: &Digest, now: Timestamp) -> ParsedSignature {
    let (protected, payload, signature) = cose_parts(bytes).ok_or(Rejection::Cose)?;
    protected.check(&payload, digest, now)?;
    Ok(signature)
}

/// Decodes a `COSE_Sign1` envelope (CBOR tag 18). Header 2 is `crit`, header 3 is the content type, and
/// header 33 is the certificate chain (RFC 9360).
fn cose_parts(bytes: &[u8]) -> Option<(Protected, Vec<u8>, Signature)> {
    let envelope: Cbor = ciborium::from_reader(bytes).ok()?;
    let (18, parts) = envelope.as_tag()? else { return None };
    let [signed, unsigned, payload, value] = parts.as_array()?.as_slice() else { return None };
    let headers: Cbor = ciborium::from_reader(signed.as_bytes()?.as_slice()).ok()?;
    let text = |value: &Cbor| value.as_text().map(str::to_owned);
    let expiry = match field(&headers, EXPIRY) {
        Some(time) => Some(Timestamp::from_second(time.as_tag()?.1.as_integer()?.try_into().ok()?).ok()?),
        None => None,
    };
    let protected = Protected {
        cty: text(field(&headers, 3)?)?,
        crit: field(&headers, 2)?.as_array()?.iter().map(text).collect::<Option<_>>()?,
        scheme: text(field(&headers, SCHEME)?)?,
        expiry,
    };
    let chain = field(unsigned, 33)?.as_array()?.iter().map(|one| Some(one.as_bytes()?.clone().into()));
    let (chain, mut message) = (chain.collect::<Option<_>>()?, Vec::new());
    ciborium::into_writer(&("Signature1", signed, Cbor::Bytes(Vec::new()), payload), &mut message).ok()?;
    let value = value.as_bytes()?.clone();
    let signature = Signature { format: "notation COSE", family: Family::Notation, message, value, chain };
    Some((protected, payload.as_bytes()?.clone(), signature))
}

fn field(map: &Cbor, key: impl Into<Cbor>) -> Option<&Cbor> {
    let key = key.into();
    map.as_map()?.iter().find(|(other, _)| *other == key).map(|(_, value)| value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_that_asks_for_a_plugin_does_not_count() {
        let digest = Digest::from_content(b"image");
        let payload = format!(r#"{{"targetArtifact": {{"digest": "{digest}"}}}}"#);
        let check = |critical: &str| {
            let (cty, scheme) = (PAYLOAD.to_owned(), "notary.x509".to_owned());
            let protected = Protected { cty, scheme, crit: vec![critical.to_owned()], expiry: None };
            protected.check(payload.as_bytes(), &digest, Timestamp::UNIX_EPOCH)
        };
        check(SCHEME).unwrap();
        assert!(
            check("io.cncf.notary.verificationPlugin")
                .unwrap_err()
                .to_string()
                .contains("verificationPlugin")
        );
    }

    #[test]
    fn envelopes_that_claim_much_or_nest_deeply_are_only_invalid() {
        let endless = [[0xd2, 0x9b].as_slice(), &[0xff; 8]].concat();
        for bytes in [vec![0x81; 100_000], endless, Vec::new()] {
            assert!(cose(&bytes, &Digest::from_content(b""), Timestamp::UNIX_EPOCH).is_err());
        }
    }
}

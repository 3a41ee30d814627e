//! The ID token: a JWT in which a provider says who has logged in. It is checked as Core 1.0, 3.1.3.7 says. Pure.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use serde_json::{Map, Value};

/// How far the clocks of provider and cluster may differ, in seconds.
const LEEWAY: f64 = 60.0;
/// So many of a provider's keys are tried.
const MAX_KEYS: usize = 32;

/// What a provider says about a user.
pub type Claims = Map<String, Value>;

/// A provider's public keys (RFC 7517). Those of unknown kinds verify nothing.
#[derive(Deserialize)]
pub struct Keys {
    pub keys: Vec<Value>,
}

/// What a token must say.
pub struct ExpectedClaims<'a> {
    pub issuer: &'a str,
    pub client: &'a str,
    pub nonce: &'a str,
    /// In seconds since 1970.
    pub now: i64,
}

/// The claims of a token that is good. The error completes the sentence "the ID token …".
pub fn verify(token: &str, keys: &Keys, expected: &ExpectedClaims<'_>) -> Result<Claims, &'static str> {
    let claims = signed(token, keys).ok_or("is not signed with one of its keys")?;
    let text = |name: &str| claims.get(name).and_then(Value::as_str);
    let time = |name: &str| claims.get(name).and_then(Value::as_f64);
    let audiences = match claims.get("aud") {
        Some(Value::Array(many)) => many.as_slice(),
        one => one.map(std::slice::from_ref).unwrap_or_default(),
    };
    let is_for_us = audiences.iter().any(|audience| audience == expected.client)
        && claims.get("azp").map_or(audiences.len() == 1, |party| party == expected.client);
    let now = expected.now as f64;
    let has_begun = time("iat").is_some_and(|made| made.max(time("nbf").unwrap_or(made)) - LEEWAY <= now);
    let checks = [
        (text("iss") == Some(expected.issuer), "has another issuer"),
        (is_for_us, "is for another client"),
        (time("exp").is_some_and(|end| end + LEEWAY > now), "has expired: compare the clocks"),
        (has_begun, "is not good yet: compare the clocks"),
        (text("nonce") == Some(expected.nonce), "is of another log-in"),
        (text("sub").is_some_and(|subject| (1..=255).contains(&subject.len())), "has no subject"),
    ];
    checks.into_iter().find(|(holds, _)| !holds).map_or(Ok(claims), |(_, reason)| Err(reason))
}

fn signed(token: &str, keys: &Keys) -> Option<Claims> {
    let (message, signature) = token.rsplit_once('.')?;
    let (header, claims) = message.split_once('.')?;
    let read = |part: &str| serde_json::from_slice::<Claims>(&BASE64.decode(part).ok()?).ok();
    // No extension is understood here (RFC 7515, 4.1.11).
    let header = read(header).filter(|header| !header.contains_key("crit"))?;
    let (algorithm, signature) = (header.get("alg")?.as_str()?, BASE64.decode(signature).ok()?);
    let fits = |key: &&Value| {
        key.get("use").is_none_or(|purpose| purpose == "sig")
            && key.get("alg").is_none_or(|own| own == algorithm)
            && header.get("kid").is_none_or(|id| key.get("kid").is_none_or(|own| own == id))
    };
    let mut fitting = keys.keys.iter().filter(fits).take(MAX_KEYS);
    fitting.find_map(|key| check(key, algorithm, message.as_bytes(), &signature))?;
    read(claims)
}

/// `none`, and the algorithms with a shared secret, are never good.
fn check(key: &Value, algorithm: &str, message: &[u8], signature: &[u8]) -> Option<()> {
    let part = |name: &str| BASE64.decode(key[name].as_str()?.trim_end_matches('=')).ok();
    let rsa = |parameters| {
        // Some providers write the sign of the number, too.
        let n: Vec<u8> = part("n")?.into_iter().skip_while(|byte| *byte == 0).collect();
        RsaPublicKeyComponents { n, e: part("e")? }.verify(parameters, message, signature).ok()
    };
    let curve = |algorithm: &'static dyn signature::VerificationAlgorithm, point: Vec<u8>| {
        UnparsedPublicKey::new(algorithm, point).verify(message, signature).ok()
    };
    let point = || Some([vec![4], part("x")?, part("y")?].concat());
    match (algorithm, key["kty"].as_str()?, key["crv"].as_str()) {
        ("RS256", "RSA", _) => rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
        ("RS384", "RSA", _) => rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
        ("RS512", "RSA", _) => rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
        ("PS256", "RSA", _) => rsa(&signature::RSA_PSS_2048_8192_SHA256),
        ("ES256", "EC", Some("P-256")) => curve(&signature::ECDSA_P256_SHA256_FIXED, point()?),
        ("ES384", "EC", Some("P-384")) => curve(&signature::ECDSA_P384_SHA384_FIXED, point()?),
        ("EdDSA", "OKP", Some("Ed25519")) => curve(&signature::ED25519, part("x")?),
        _ => None,
    }
}

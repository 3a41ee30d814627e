//! Fuzzes JWT verification. The input's lines are a header, claims and a JWK set.
#![no_main]

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use gantry_credentials::jwt::{Expected, KeySet, LEEWAY_SECS, PublicKey, audiences};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use std::sync::LazyLock;

const EXPECTED: Expected = Expected { issuer: "issuer", audience: "gantry", now: 1000.0 };
static KEY: LazyLock<Ed25519KeyPair> =
    LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap());

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let keys =
        KeySet::from_jwks(&[json!({"kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(KEY.public_key())})]);
    let _ = keys.verify(&String::from_utf8_lossy(data), &EXPECTED);
    let _ = PublicKey::from_spki(data);

    let mut lines = data.splitn(3, |byte| *byte == b'\n');
    let [header, claims, jwks] = [(); 3].map(|()| lines.next().unwrap_or_default());
    let message = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims));
    assert!(keys.verify(&format!("{message}."), &EXPECTED).is_err(), "an unsigned token was accepted");
    let token = format!("{message}.{}", BASE64.encode(KEY.sign(message.as_bytes())));
    if let Ok(claims) = keys.verify(&token, &EXPECTED) {
        assert_eq!(claims["iss"], EXPECTED.issuer);
        assert!(audiences(&claims).contains(&EXPECTED.audience.into()));
        assert!(claims["exp"].as_f64().unwrap() + LEEWAY_SECS > EXPECTED.now);
    }
    if let Ok(jwks) = serde_json::from_slice::<Vec<Value>>(jwks) {
        let _ = KeySet::from_jwks(&jwks).verify(&token, &EXPECTED);
    }
});

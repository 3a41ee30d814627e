//! Verification of JSON Web Tokens (RFC 7519) that are signed with a public key algorithm (RFC 7518, RFC
//! 8037).
//!
//! The verification key determines which algorithms are allowed. The `none` algorithm and the HMAC algorithms
//! are always rejected.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde_json::{Map, Value};
use x509_parser::prelude::FromDer;
use x509_parser::x509::SubjectPublicKeyInfo;

/// Allowed clock skew between the issuer and this host, in seconds.
pub const LEEWAY_SECS: f64 = 60.0;

/// Maximum number of keys to try when verifying a token against a JWK set. The set comes from a remote
/// server, so it could contain any number of keys.
const MAX_JWKS_ATTEMPTS: usize = 32;

/// The payload of a token.
pub type Claims = Map<String, Value>;

/// Why a token is rejected. The message completes the sentence "the token …".
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JwtError {
    /// The token is malformed, or no key verifies its signature.
    #[error("is not signed with any of the issuer's keys")]
    Signature,
    /// `iss` does not match the expected issuer.
    #[error("has an unexpected issuer")]
    Issuer,
    /// `aud` does not include the expected audience.
    #[error("was issued for a different audience")]
    Audience,
    /// `exp` is missing or in the past.
    #[error("has expired; check for clock skew")]
    Expired,
    /// `nbf` is in the future, or not a number.
    #[error("is not valid yet; check for clock skew")]
    NotYetValid,
}

/// The expected values for validating a token's issuer, audience and validity period.
#[derive(Debug, Clone, Copy)]
pub struct Expected<'a> {
    /// The expected `iss` claim.
    pub issuer: &'a str,
    /// The audience that the `aud` claim must equal or contain.
    pub audience: &'a str,
    /// The current time, in seconds since the Unix epoch.
    pub now: f64,
}

/// The public keys of an issuer.
#[derive(Debug)]
pub struct KeySet {
    keys: Vec<PublicKey>,
    max_attempts: usize,
}

impl KeySet {
    /// Creates a set of locally configured keys.
    pub fn new(keys: Vec<PublicKey>) -> Self {
        Self { keys, max_attempts: usize::MAX }
    }

    /// Reads the `keys` array of a JWK set (RFC 7517). Ignores keys that are malformed, of an unsupported
    /// type, or not meant for signatures.
    pub fn from_jwks(keys: &[Value]) -> Self {
        Self { keys: keys.iter().filter_map(PublicKey::from_jwk).collect(), max_attempts: MAX_JWKS_ATTEMPTS }
    }

    /// Verifies a token in compact serialization and returns all its claims.
    ///
    /// # Errors
    /// Returns the first check that fails, in the order of [`JwtError`]'s variants.
    pub fn verify(&self, token: &str, expected: &Expected<'_>) -> Result<Claims, JwtError> {
        let claims = self.verify_signature(token).ok_or(JwtError::Signature)?;
        let has_begun = |nbf: &Value| nbf.as_f64().is_some_and(|nbf| nbf - LEEWAY_SECS <= expected.now);
        let expiry = claims.get("exp").and_then(Value::as_f64);
        let checks = [
            (claims.get("iss").is_some_and(|issuer| issuer == expected.issuer), JwtError::Issuer),
            (audiences(&claims).iter().any(|audience| audience == expected.audience), JwtError::Audience),
            (expiry.is_some_and(|expiry| expiry + LEEWAY_SECS > expected.now), JwtError::Expired),
            (claims.get("nbf").is_none_or(|nbf| nbf.is_null() || has_begun(nbf)), JwtError::NotYetValid),
        ];
        checks.into_iter().find(|(holds, _)| !holds).map_or(Ok(claims), |(_, error)| Err(error))
    }

    fn verify_signature(&self, token: &str) -> Option<Claims> {
        let (message, signature) = token.rsplit_once('.')?;
        let (header, claims) = message.split_once('.')?;
        let decode = |part: &str| serde_json::from_slice::<Claims>(&BASE64.decode(part).ok()?).ok();
        // No extension is supported (RFC 7515, section 4.1.11).
        let header = decode(header).filter(|header| !header.contains_key("crit"))?;
        let (algorithm, signature) = (header.get("alg")?.as_str()?, BASE64.decode(signature).ok()?);
        let candidates = self.keys.iter().filter(|key| {
            key.algorithm.as_ref().is_none_or(|own| own == algorithm)
                && key.id.as_ref().zip(header.get("kid")).is_none_or(|(own, wanted)| own == wanted)
        });
        let mut candidates = candidates.take(self.max_attempts);
        candidates.find(|key| key.material.verify(algorithm, message.as_bytes(), &signature))?;
        decode(claims)
    }
}

/// Returns the values of `aud`, which may be one value or an array.
pub fn audiences(claims: &Claims) -> &[Value] {
    match claims.get("aud") {
        Some(Value::Array(many)) => many,
        one => one.map(std::slice::from_ref).unwrap_or_default(),
    }
}

/// An RSA, P-256, P-384 or Ed25519 public key.
#[derive(Debug)]
pub struct PublicKey {
    material: Material,
    /// The JWK's `kid`.
    id: Option<Value>,
    /// The JWK's `alg`.
    algorithm: Option<Value>,
}

impl PublicKey {
    /// Parses a DER `SubjectPublicKeyInfo` (RFC 5280). Returns `None` if the input is malformed or the key
    /// type is unsupported.
    pub fn from_spki(der: &[u8]) -> Option<Self> {
        let (_, info) = SubjectPublicKeyInfo::from_der(der).ok()?;
        let bytes = info.subject_public_key.data.to_vec();
        // The OIDs are defined in RFC 3279, RFC 5480 and RFC 8410.
        let material = match info.algorithm.algorithm.to_id_string().as_str() {
            "1.2.840.113549.1.1.1" => match info.parsed().ok()? {
                x509_parser::public_key::PublicKey::RSA(key) => Material::rsa(key.modulus, key.exponent),
                _ => return None,
            },
            "1.2.840.10045.2.1" => {
                match info.algorithm.parameters.as_ref()?.as_oid().ok()?.to_id_string().as_str() {
                    "1.2.840.10045.3.1.7" => Material::P256(bytes),
                    "1.3.132.0.34" => Material::P384(bytes),
                    _ => return None,
                }
            }
            "1.3.101.112" => Material::Ed25519(bytes),
            _ => return None,
        };
        Some(Self { material, id: None, algorithm: None })
    }

    fn from_jwk(key: &Value) -> Option<Self> {
        if key.get("use").is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let part = |name: &str| BASE64.decode(key[name].as_str()?.trim_end_matches('=')).ok();
        // An uncompressed point (SEC 1, section 2.3.3).
        let point = || Some([vec![4], part("x")?, part("y")?].concat());
        let material = match (key["kty"].as_str()?, key["crv"].as_str()) {
            ("RSA", _) => Material::rsa(&part("n")?, &part("e")?),
            ("EC", Some("P-256")) => Material::P256(point()?),
            ("EC", Some("P-384")) => Material::P384(point()?),
            ("OKP", Some("Ed25519")) => Material::Ed25519(part("x")?),
            _ => return None,
        };
        Some(Self { material, id: key.get("kid").cloned(), algorithm: key.get("alg").cloned() })
    }
}

#[derive(Debug)]
enum Material {
    Rsa { n: Vec<u8>, e: Vec<u8> },
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

impl Material {
    /// Creates an RSA key, stripping leading zero bytes from `modulus` and `exponent`. DER and some providers
    /// add a leading zero as a sign byte, but the `ring` crate rejects numbers that start with zero.
    fn rsa(modulus: &[u8], exponent: &[u8]) -> Self {
        let unsigned = |number: &[u8]| number.iter().copied().skip_while(|byte| *byte == 0).collect();
        Self::Rsa { n: unsigned(modulus), e: unsigned(exponent) }
    }

    fn verify(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        let verify = |algorithm: &'static dyn VerificationAlgorithm, key: &[u8]| {
            UnparsedPublicKey::new(algorithm, key).verify(message, signature).is_ok()
        };
        match (self, algorithm) {
            (Self::Rsa { n, e }, _) => {
                let parameters = match algorithm {
                    "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
                    "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
                    "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
                    "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
                    "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
                    "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return false,
                };
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signature).is_ok()
            }
            (Self::P256(key), "ES256") => verify(&signature::ECDSA_P256_SHA256_FIXED, key),
            (Self::P384(key), "ES384") => verify(&signature::ECDSA_P384_SHA384_FIXED, key),
            (Self::Ed25519(key), "EdDSA") => verify(&signature::ED25519, key),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::PublicKeyData;
    use ring::rand::SystemRandom;
    use ring::signature::{EcdsaKeyPair, Ed25519KeyPair};
    use serde_json::json;

    const EXPECTED: Expected<'static> = Expected { issuer: "issuer", audience: "gantry", now: 1500.0 };

    struct Issuer {
        algorithm: &'static str,
        key: rcgen::KeyPair,
    }

    impl Issuer {
        fn new(algorithm: &'static str) -> Self {
            let kind = match algorithm {
                "ES256" => &rcgen::PKCS_ECDSA_P256_SHA256,
                "ES384" => &rcgen::PKCS_ECDSA_P384_SHA384,
                _ => &rcgen::PKCS_ED25519,
            };
            Self { algorithm, key: rcgen::KeyPair::generate_for(kind).unwrap() }
        }

        fn spki(&self) -> KeySet {
            KeySet::new(vec![PublicKey::from_spki(&self.key.subject_public_key_info()).unwrap()])
        }

        fn jwk(&self) -> Value {
            let raw = self.key.public_key_raw();
            if self.algorithm == "EdDSA" {
                return json!({"kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(raw)});
            }
            let (x, y) = raw[1..].split_at(raw.len() / 2);
            let curve = self.algorithm.replace("ES", "P-");
            json!({"kty": "EC", "crv": curve, "x": BASE64.encode(x), "y": BASE64.encode(y)})
        }

        fn sign(&self, header: &Value, claims: &Value) -> String {
            let message =
                format!("{}.{}", BASE64.encode(header.to_string()), BASE64.encode(claims.to_string()));
            let (der, random) = (self.key.serialize_der(), SystemRandom::new());
            let ecdsa = |kind| {
                EcdsaKeyPair::from_pkcs8(kind, &der, &random)
                    .unwrap()
                    .sign(&random, message.as_bytes())
                    .unwrap()
            };
            let signature = match self.algorithm {
                "ES256" => ecdsa(&signature::ECDSA_P256_SHA256_FIXED_SIGNING),
                "ES384" => ecdsa(&signature::ECDSA_P384_SHA384_FIXED_SIGNING),
                _ => Ed25519KeyPair::from_pkcs8(&der).unwrap().sign(message.as_bytes()),
            };
            format!("{message}.{}", BASE64.encode(signature))
        }
    }

    fn claims() -> Value {
        json!({"iss": "issuer", "aud": "gantry", "nbf": 1000, "exp": 2000})
    }

    fn with(mut object: Value, name: &str, value: Value) -> Value {
        object[name] = value;
        object
    }

    #[test]
    fn a_key_verifies_only_its_own_tokens_in_either_encoding() {
        for algorithm in ["ES256", "ES384", "EdDSA"] {
            let (issuer, header) = (Issuer::new(algorithm), json!({"alg": algorithm}));
            for keys in [issuer.spki(), KeySet::from_jwks(&[json!(null), issuer.jwk()])] {
                let verify = |token: String| keys.verify(&token, &EXPECTED).map(Value::Object);
                assert_eq!(verify(issuer.sign(&header, &claims())), Ok(claims()));
                for token in [
                    Issuer::new(algorithm).sign(&header, &claims()),
                    issuer.sign(&json!({"alg": "none"}), &claims()),
                    issuer.sign(&json!({"alg": "HS256"}), &claims()),
                    issuer.sign(&json!({"alg": "RS256"}), &claims()),
                    issuer.sign(&json!({"alg": algorithm, "crit": ["x"]}), &claims()),
                    "a.b.c".to_owned(),
                ] {
                    assert_eq!(verify(token), Err(JwtError::Signature));
                }
            }
        }
    }

    #[test]
    fn the_registered_claims_are_checked() {
        let issuer = Issuer::new("EdDSA");
        for (name, value, error) in [
            ("iss", json!("other"), Some(JwtError::Issuer)),
            ("aud", json!(["other", "gantry"]), None),
            ("aud", json!(["other"]), Some(JwtError::Audience)),
            ("exp", json!(1441), None),
            ("exp", json!(1440), Some(JwtError::Expired)),
            ("exp", json!(null), Some(JwtError::Expired)),
            ("nbf", json!(1560), None),
            ("nbf", json!(null), None),
            ("nbf", json!(1561), Some(JwtError::NotYetValid)),
            ("nbf", json!("1000"), Some(JwtError::NotYetValid)),
        ] {
            let claims = with(claims(), name, value);
            let token = issuer.sign(&json!({"alg": "EdDSA"}), &claims);
            assert_eq!(issuer.spki().verify(&token, &EXPECTED).err(), error, "{claims}");
        }
    }

    #[test]
    fn a_jwk_restricts_its_own_use() {
        let issuer = Issuer::new("EdDSA");
        let token = issuer.sign(&json!({"alg": "EdDSA", "kid": "a"}), &claims());
        let accepts = |keys: &[Value]| KeySet::from_jwks(keys).verify(&token, &EXPECTED).is_ok();
        for (name, allowed, other) in [("kid", "a", "b"), ("use", "sig", "enc"), ("alg", "EdDSA", "ES256")] {
            assert!(accepts(&[with(issuer.jwk(), name, json!(allowed))]), "{name}");
            assert!(!accepts(&[with(issuer.jwk(), name, json!(other))]), "{name}");
        }
        let mut keys = vec![Issuer::new("EdDSA").jwk(); MAX_JWKS_ATTEMPTS];
        keys.push(issuer.jwk());
        assert!(!accepts(&keys) && accepts(&keys[1..]));
    }
}

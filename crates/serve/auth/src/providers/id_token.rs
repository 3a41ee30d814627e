//! ID token validation according to OpenID Connect Core 1.0, 3.1.3.7. Performs no I/O.

use gantry_credentials::jwt::{self, Expected, JwtError, KeySet, LEEWAY_SECS};
use serde::Deserialize;
use serde_json::Value;

pub use jwt::Claims;

/// A provider's public keys (RFC 7517). Keys of unknown types are ignored.
#[derive(Deserialize)]
pub struct Keys {
    pub keys: Vec<Value>,
}

/// The values that an ID token is validated against.
pub struct ExpectedClaims<'a> {
    pub issuer: &'a str,
    pub client: &'a str,
    pub nonce: &'a str,
    /// The current time in Unix seconds.
    pub now: i64,
}

/// Why an ID token is rejected. The message completes the sentence "the ID token …".
#[derive(Debug, thiserror::Error)]
pub enum IdTokenError {
    #[error(transparent)]
    Jwt(#[from] JwtError),
    #[error("belongs to another login")]
    Nonce,
    #[error("has no subject")]
    Subject,
}

/// Verifies the JWT and its OpenID Connect claims, and returns all claims.
pub fn verify(token: &str, keys: &Keys, expected: &ExpectedClaims<'_>) -> Result<Claims, IdTokenError> {
    let now = expected.now as f64;
    let registered = Expected { issuer: expected.issuer, audience: expected.client, now };
    let claims = KeySet::from_jwks(&keys.keys).verify(token, &registered)?;
    let text = |name: &str| claims.get(name).and_then(Value::as_str);
    let is_for_us =
        claims.get("azp").map_or(jwt::audiences(&claims).len() == 1, |party| party == expected.client);
    let is_issued =
        claims.get("iat").and_then(Value::as_f64).is_some_and(|issued| issued - LEEWAY_SECS <= now);
    let checks = [
        (is_for_us, JwtError::Audience.into()),
        (is_issued, JwtError::NotYetValid.into()),
        (text("nonce") == Some(expected.nonce), IdTokenError::Nonce),
        (text("sub").is_some_and(|subject| (1..=255).contains(&subject.len())), IdTokenError::Subject),
    ];
    checks.into_iter().find(|(holds, _)| !holds).map_or(Ok(claims), |(_, error)| Err(error))
}

//! Registry credentials: the `X-Registry-Auth` header and the `POST /auth` request and response.

use base64::Engine as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Credentials for one registry.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AuthConfig {
    /// Registry username.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub username: String,
    /// Registry password.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub password: String,
    /// Base64-encoded `user:password`, as stored in `config.json`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub auth: String,
    /// Registry address.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub serveraddress: String,
    /// OAuth refresh token.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub identitytoken: String,
    /// Bearer token, sent to the registry unchanged.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub registrytoken: String,
}

impl fmt::Debug for AuthConfig {
    // Omit secrets so that they never appear in logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthConfig")
            .field("username", &self.username)
            .field("serveraddress", &self.serveraddress)
            .finish_non_exhaustive()
    }
}

impl AuthConfig {
    /// Returns whether no credentials are set.
    pub fn is_empty(&self) -> bool {
        self.username.is_empty()
            && self.password.is_empty()
            && self.auth.is_empty()
            && self.identitytoken.is_empty()
            && self.registrytoken.is_empty()
    }
}

/// Response of `POST /auth`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AuthResponse {
    /// Status message: `Login Succeeded`.
    pub status: String,
    /// Token to store instead of the password; empty if the registry issued none.
    pub identity_token: String,
}

/// Decodes an `X-Registry-Auth` header: a base64-encoded (usually URL-safe) JSON object.
///
/// As in Docker, an undecodable value is treated as no credentials, because clients without credentials send
/// arbitrary values. If the registry requires authentication, it reports the error itself.
pub fn decode_auth(text: &str) -> Option<AuthConfig> {
    use base64::alphabet;
    use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
    let lenient = GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
    let alphabet = if text.contains(['+', '/']) { &alphabet::STANDARD } else { &alphabet::URL_SAFE };
    let json = GeneralPurpose::new(alphabet, lenient).decode(text).ok()?;
    let auth: AuthConfig = gantry_model::json::from_slice(&json).ok()?;
    Some(with_user(auth)).filter(|auth| !auth.is_empty())
}

/// Fills in the username and password from `auth` if only that field is set, as in `config.json`.
fn with_user(mut auth: AuthConfig) -> AuthConfig {
    if auth.username.is_empty()
        && let Some((user, password)) = split_basic(&auth.auth)
    {
        auth.username = user;
        auth.password = password;
    }
    auth
}

fn split_basic(auth: &str) -> Option<(String, String)> {
    let bytes = base64::engine::general_purpose::STANDARD.decode(auth).ok()?;
    let text = String::from_utf8(bytes).ok()?;
    let (user, password) = text.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_decoded_in_every_dress() {
        let json = br#"{"username":"u","password":"p\u00ff?>","serveraddress":"r"}"#;
        let url = base64::engine::general_purpose::URL_SAFE.encode(json);
        let bare = base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(json);
        for text in [url, bare] {
            assert_eq!(decode_auth(&text).unwrap().username, "u");
        }
        let basic = base64::engine::general_purpose::URL_SAFE.encode(r#"{"Auth":"dTpw","email":null}"#);
        assert_eq!(decode_auth(&basic).unwrap().password, "p");
    }

    #[test]
    fn what_is_no_credentials_counts_as_none() {
        let encode = |text: &str| base64::engine::general_purpose::URL_SAFE.encode(text);
        for text in ["", "placeholder", "%%%", "bm9qc29u", &encode("null"), &encode("{}"), &encode("[]")] {
            assert_eq!(decode_auth(text), None, "{text}");
        }
    }
}

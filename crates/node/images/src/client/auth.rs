//! Registry credentials in Docker's format.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_model::digest::Digest;
use http::header::HeaderValue;
use serde::{Deserialize, Serialize};

/// Credentials as sent in `X-Registry-Auth` and stored in Docker's `config.json`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RegistryAuth {
    /// Username. If empty, `auth` is used instead.
    pub username: String,
    /// Password for `username`.
    pub password: String,
    /// Base64-encoded `username:password`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub auth: String,
    /// The registry that the credentials apply to.
    #[serde(rename = "serveraddress", skip_serializing_if = "String::is_empty")]
    pub server_address: String,
    /// A refresh token in place of a password.
    #[serde(rename = "identitytoken", skip_serializing_if = "String::is_empty")]
    pub identity_token: String,
    /// A bearer token that is sent directly to the registry.
    #[serde(rename = "registrytoken", skip_serializing_if = "String::is_empty")]
    pub registry_token: String,
}

impl std::fmt::Debug for RegistryAuth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RegistryAuth").field("username", &self.username).finish_non_exhaustive()
    }
}

impl RegistryAuth {
    /// Creates credentials from a username and password.
    pub fn basic(username: impl Into<String>, password: impl Into<String>) -> RegistryAuth {
        RegistryAuth { username: username.into(), password: password.into(), ..RegistryAuth::default() }
    }

    /// Decodes the `X-Registry-Auth` header, which is JSON encoded as base64url or standard base64. An empty
    /// header or document means no credentials. Returns `None` if the header is malformed.
    pub fn decode(header: &str) -> Option<RegistryAuth> {
        if header.is_empty() {
            return Some(RegistryAuth::default());
        }
        let plain: String = header.trim_end_matches('=').replace('-', "+").replace('_', "/");
        let bytes = base64::engine::general_purpose::STANDARD_NO_PAD.decode(plain).ok()?;
        serde_json::from_slice(&bytes).ok()
    }

    /// Returns whether neither a user nor a token is set.
    pub fn is_empty(&self) -> bool {
        self.user().is_none() && self.identity_token.is_empty() && self.registry_token.is_empty()
    }

    pub(super) fn user(&self) -> Option<(String, String)> {
        if !self.username.is_empty() {
            return Some((self.username.clone(), self.password.clone()));
        }
        let decoded = String::from_utf8(STANDARD.decode(&self.auth).ok()?).ok()?;
        let (user, password) = decoded.split_once(':')?;
        Some((user.to_owned(), password.trim_end_matches('\0').to_owned()))
    }

    pub(super) fn basic_header(&self) -> Option<HeaderValue> {
        let (user, password) = self.user()?;
        secret(&format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))
    }
}

/// Identifies credentials without containing them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Credentials(Digest);

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Credentials")
    }
}

impl Credentials {
    /// `None` stands for anonymous access.
    pub fn new(auth: Option<&RegistryAuth>) -> Self {
        let auth = auth.cloned().unwrap_or_default();
        let (user, password) = auth.user().unwrap_or_default();
        Self(Digest::from_content(
            [user, password, auth.identity_token, auth.registry_token].join("\0").as_bytes(),
        ))
    }

    /// Stands for whatever the nodes' credential helpers return.
    pub fn from_helper() -> Self {
        Self(Digest::from_content(b"helper"))
    }

    /// Returns the fingerprint that is stored with the image `key`. It differs for each image.
    pub fn for_image(&self, key: &str) -> Digest {
        Digest::from_content(format!("{key} {}", self.0).as_bytes())
    }
}

/// Creates a header value marked as sensitive, which hides it from debug output.
pub(super) fn secret(text: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(text).ok()?;
    value.set_sensitive(true);
    Some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_decoded_and_not_printed() {
        let json = r#"{"username":"u","password":"geheim","serveraddress":"r"}"#;
        let header = base64::engine::general_purpose::URL_SAFE.encode(json);
        let auth = RegistryAuth::decode(&header).expect("decode");
        assert_eq!((auth.username.as_str(), auth.password.as_str()), ("u", "geheim"));
        assert!(!format!("{auth:?}").contains("geheim"));
        assert!(RegistryAuth::decode("").expect("empty").is_empty());
        assert!(RegistryAuth::decode("!!").is_none());
    }
}

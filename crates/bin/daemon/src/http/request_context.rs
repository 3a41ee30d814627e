//! The parts of a request that every handler needs: API version, query parameters, registry credentials.

use axum::extract::FromRequestParts;
use base64::Engine as _;
use gantry_api::auth::AuthConfig;
use gantry_api::query::Query;
use gantry_api::version::{self, ApiVersion};
use gantry_model::pull_auth::PullAuth;
use http::header::USER_AGENT;
use http::request::Parts;
use std::convert::Infallible;

/// A request without its body.
#[derive(Debug, Clone)]
pub struct RequestContext {
    /// The API version that the client uses.
    pub version: ApiVersion,
    /// The query parameters.
    pub query: Query,
    /// Whether the client knows the settings that only Gantry has.
    pub is_own_client: bool,
    /// The header `X-Registry-Auth`, undecoded.
    registry_auth: Option<String>,
}

impl<S: Sync> FromRequestParts<S> for RequestContext {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let version = parts.extensions.get::<ApiVersion>().copied().unwrap_or(version::MAX);
        let registry_auth = parts.headers.get("x-registry-auth");
        let client = parts.headers.get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or_default();
        Ok(Self {
            version,
            query: parts
                .extensions
                .get()
                .cloned()
                .unwrap_or_else(|| Query::parse(parts.uri.query().unwrap_or(""))),
            is_own_client: client.starts_with("Gantry-Client/"),
            registry_auth: registry_auth.and_then(|value| value.to_str().ok()).map(str::to_owned),
        })
    }
}

impl RequestContext {
    /// Whether the client uses at least version `1.minor`.
    pub fn since(&self, minor: u16) -> bool {
        self.version >= ApiVersion::v1(minor)
    }

    /// Credentials for a registry, if the client sent any that can be decoded.
    pub fn auth(&self) -> Option<AuthConfig> {
        self.registry_auth.as_deref().and_then(decode_auth)
    }

    /// The undecoded header, for the cluster's pulls.
    pub fn raw_auth(&self) -> Option<PullAuth> {
        self.registry_auth.clone().filter(|text| !text.is_empty()).map(PullAuth::new)
    }
}

/// Decodes `X-Registry-Auth`: base64 (usually with the URL alphabet) of a JSON object. As with Docker, a
/// value that can't be decoded means no credentials: clients without any send arbitrary values, and a
/// registry that needs some will say so.
pub fn decode_auth(text: &str) -> Option<AuthConfig> {
    use base64::alphabet;
    use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
    let lenient = GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
    let alphabet = if text.contains(['+', '/']) { &alphabet::STANDARD } else { &alphabet::URL_SAFE };
    let json = GeneralPurpose::new(alphabet, lenient).decode(text).ok()?;
    let auth: AuthConfig = gantry_model::json::from_slice(&json).ok()?;
    Some(with_user(auth)).filter(|auth| !auth.is_empty())
}

/// If user and password are only in `auth`, as in config.json, copies them to their own fields.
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

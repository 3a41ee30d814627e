//! The parts of a request that every handler needs: API version, query parameters, registry credentials.

use axum::extract::FromRequestParts;
use gantry_api::auth::{AuthConfig, decode_auth};
use gantry_api::query::Query;
use gantry_api::version::{self, ApiVersion};
use gantry_model::pull_auth::PullAuth;
use http::header::USER_AGENT;
use http::request::Parts;
use std::convert::Infallible;

/// An extractor for the request metadata that handlers commonly need.
#[derive(Debug, Clone)]
pub struct RequestContext {
    /// The API version that the client uses.
    pub version: ApiVersion,
    /// The query parameters.
    pub query: Query,
    /// Whether the request comes from a Gantry client, which supports Gantry-only fields.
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
    /// Returns whether the client uses API version `1.minor` or later.
    pub fn since(&self, minor: u16) -> bool {
        self.version >= ApiVersion::v1(minor)
    }

    /// Decodes the registry credentials. Returns `None` if they are missing or malformed.
    pub fn auth(&self) -> Option<AuthConfig> {
        self.registry_auth.as_deref().and_then(decode_auth)
    }

    /// Returns the undecoded `X-Registry-Auth` header, for pulls on cluster nodes.
    pub fn raw_auth(&self) -> Option<PullAuth> {
        self.registry_auth.clone().filter(|text| !text.is_empty()).map(PullAuth::new)
    }
}

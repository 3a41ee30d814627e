//! Provider metadata discovery (OpenID Connect Discovery 1.0).

use super::http_client::{HttpClient, is_safe};
use super::id_token::Keys;
use crate::Authorizer;
use gantry_http_server::ApiError;
use gantry_rbac::record::Provider;
use http::StatusCode;
use serde::Deserialize;

/// The OAuth scopes that make a provider return a user's name and groups. `profile` and `email` are standard
/// scopes. `groups` is not standard, so a provider that does not know it rejects the request.
const SCOPES: [&str; 3] = ["profile", "email", "groups"];

/// The subset of the provider metadata that Gantry uses.
#[derive(Debug, Deserialize)]
pub struct Metadata {
    pub issuer: String,
    pub authorization_endpoint: String,
    pub token_endpoint: String,
    pub jwks_uri: String,
    pub userinfo_endpoint: Option<String>,
    #[serde(default)]
    pub authorization_response_iss_parameter_supported: bool,
    scopes_supported: Option<Vec<String>>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl Metadata {
    /// Fetches and validates the provider's metadata.
    pub async fn fetch(web: &HttpClient) -> Result<Self, ApiError> {
        let Provider { name, issuer, .. } = &web.provider;
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let found: Self = web.ask("read the configuration", &url, None, String::new()).await?;
        let wrong =
            |reason: String| ApiError::new(StatusCode::BAD_GATEWAY, format!("the provider {name} {reason}"));
        if found.issuer != *issuer {
            return Err(wrong(format!(
                "has the issuer {:.200}, not {issuer}",
                found.issuer.escape_debug().to_string()
            )));
        }
        // A remote provider must not be able to direct requests to the manager's loopback ports.
        let is_fit =
            |url: &&String| is_safe(url) && (url.starts_with("https://") || issuer.starts_with("http://"));
        let endpoints = [&found.authorization_endpoint, &found.token_endpoint, &found.jwks_uri];
        let unfit = endpoints.into_iter().chain(&found.userinfo_endpoint).find(|url| !is_fit(url));
        match unfit {
            Some(url) => Err(wrong(format!(
                "advertises the endpoint {:.200}, which is not https",
                url.escape_debug().to_string()
            ))),
            None => Ok(found),
        }
    }

    /// Returns whether to send the client secret with HTTP Basic authentication instead of in the form body.
    pub fn takes_basic(&self) -> bool {
        let methods = self.token_endpoint_auth_methods_supported.as_ref();
        methods.is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic"))
    }
}

/// Validates a provider against its discovery endpoint, and fills in the default scopes and claim names.
///
/// # Errors
///
/// Returns 400 if the record is invalid or the provider publishes no keys, and 502 if the provider is
/// unreachable or its metadata is invalid.
pub async fn settle(authorizer: &Authorizer, provider: &mut Provider) -> Result<(), ApiError> {
    let invalid = |reason: &str| ApiError::bad_request(format!("provider {}: {reason}", provider.name));
    gantry_rbac::edit::check(&provider.clone().into())
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    if !is_safe(&provider.issuer) || provider.issuer.contains('?') {
        return Err(invalid(
            "the issuer must be an https URL without a query; http is allowed only for loopback addresses",
        ));
    }
    if provider.client_id.is_empty() {
        return Err(invalid("a client ID is required: use --client-id"));
    }
    let web = HttpClient::new(&authorizer.node.registries.http, provider.clone());
    let metadata = Metadata::fetch(&web).await?;
    let keys: Keys = web.ask("fetch the signing keys", &metadata.jwks_uri, None, String::new()).await?;
    if keys.keys.is_empty() {
        return Err(invalid("the provider publishes no public keys, so its ID tokens cannot be verified"));
    }
    if provider.scopes.is_empty() {
        let is_known = |scope: &&str| match &metadata.scopes_supported {
            Some(known) => known.iter().any(|known| known == scope),
            None => SCOPES[..2].contains(scope),
        };
        provider.scopes = SCOPES.into_iter().filter(is_known).map(str::to_owned).collect();
    }
    for (claim, usual) in
        [(&mut provider.name_claim, "preferred_username"), (&mut provider.groups_claim, "groups")]
    {
        if claim.is_empty() {
            usual.clone_into(claim);
        }
    }
    Ok(())
}

//! Discovery: what a provider says about itself (OpenID Connect Discovery 1.0).

use super::http_client::{HttpClient, is_safe};
use super::id_token::Keys;
use crate::Authorizer;
use gantry_http_server::ApiError;
use gantry_rbac::record::Provider;
use http::StatusCode;
use serde::Deserialize;

/// The scopes for names and groups. Providers refuse one that they don't know, and only the first two are standard.
const SCOPES: [&str; 3] = ["profile", "email", "groups"];

/// The members that matter here.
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
    /// Fetches and checks it.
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
        // A provider elsewhere must not send a manager to its own ports.
        let is_fit =
            |url: &&String| is_safe(url) && (url.starts_with("https://") || issuer.starts_with("http://"));
        let endpoints = [&found.authorization_endpoint, &found.token_endpoint, &found.jwks_uri];
        let unfit = endpoints.into_iter().chain(&found.userinfo_endpoint).find(|url| !is_fit(url));
        match unfit {
            Some(url) => Err(wrong(format!(
                "names the address {:.200}, which is not https",
                url.escape_debug().to_string()
            ))),
            None => Ok(found),
        }
    }

    /// Whether the client's secret goes into a header. Otherwise it goes into the form.
    pub fn takes_basic(&self) -> bool {
        let methods = self.token_endpoint_auth_methods_supported.as_ref();
        methods.is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic"))
    }
}

/// Checks that a provider is there and has keys, and fills in what its record leaves open.
pub async fn settle(authorizer: &Authorizer, provider: &mut Provider) -> Result<(), ApiError> {
    let invalid = |reason: &str| ApiError::bad_request(format!("provider {}: {reason}", provider.name));
    gantry_rbac::edit::check(&provider.clone().into())
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    if !is_safe(&provider.issuer) || provider.issuer.contains('?') {
        return Err(invalid(
            "its issuer must be an address with https and without a query. Only loopback may have http",
        ));
    }
    if provider.client_id.is_empty() {
        return Err(invalid("it needs the id that Gantry has there: use --client-id"));
    }
    let web = HttpClient::new(&authorizer.node.registries.http, provider.clone());
    let metadata = Metadata::fetch(&web).await?;
    let keys: Keys = web.ask("fetch the keys", &metadata.jwks_uri, None, String::new()).await?;
    if keys.keys.is_empty() {
        return Err(invalid("it has no public keys, so nobody can check its ID tokens"));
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

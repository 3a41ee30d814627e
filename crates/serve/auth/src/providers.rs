//! OpenID Connect login, using the authorization code flow (Core 1.0, 3.1) with PKCE (RFC 7636).
//!
//! ```text
//! client ── begin ──► manager: returns the authorization URL and a ticket
//! browser ── logs in at the provider ──► redirected to the client with the code and state
//! client ── finish: ticket, code, state ──► manager ── code ──► provider: returns an ID token
//! manager: creates or updates the user, and returns a session
//! ```
//!
//! Managers keep no state for pending logins, so unauthenticated clients cannot exhaust their memory and any
//! manager can finish a login. The state, nonce and verifier are derived from the ticket, which never appears
//! in a URL or reaches the provider.

mod discovery;
mod http_client;
mod id_token;
mod ticket;
mod user;

pub use discovery::settle;

pub use gantry_endpoints::auth::{LoginCallback, PendingLogin};

use crate::{AuditEvent, Authorizer, credentials};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use discovery::Metadata;
use gantry_http_server::ApiError;
use gantry_rbac::Policy;
use gantry_rbac::api::IssuedToken;
use gantry_rbac::edit::Step;
use gantry_rbac::record::{Provider, RecordType};
use http_client::{HttpClient, form};
use id_token::{Claims, ExpectedClaims};
use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use ticket::Ticket;
use user::OidcUser;

/// How long a provider's discovery metadata is cached. The provider's signing keys are not cached. They are
/// fetched for every login, so that a key rotation takes effect immediately.
const METADATA_TTL: Duration = Duration::from_secs(60);

/// This node's cache of OIDC provider clients and used login tickets.
#[derive(Default)]
pub struct Providers {
    contacts: Mutex<HashMap<String, Arc<ProviderClient>>>,
    /// The OAuth `state` values of completed logins. Each value is kept until the login's ticket expires, so
    /// that the same login cannot be completed twice.
    used: Mutex<HashMap<String, i64>>,
}

/// The client and cached metadata for one version of a provider record.
struct ProviderClient {
    web: HttpClient,
    version: u64,
    metadata: Mutex<Option<(Instant, Arc<Metadata>)>>,
}

impl Providers {
    fn contact(&self, authorizer: &Authorizer, name: &str) -> Result<Arc<ProviderClient>, ApiError> {
        let policy = crate::policy(authorizer)?;
        let (entry, provider) = policy.entry::<Provider>(name).ok_or_else(|| missing(&policy, name))?;
        let mut contacts = self.contacts.lock();
        contacts.retain(|name, known| {
            policy.entry::<Provider>(name).is_some_and(|(it, _)| it.version == known.version)
        });
        let new = || ProviderClient {
            web: HttpClient::new(&authorizer.node.registries.http, provider.clone()),
            version: entry.version,
            metadata: Mutex::default(),
        };
        Ok(Arc::clone(contacts.entry(name.to_owned()).or_insert_with(|| Arc::new(new()))))
    }

    fn used(&self) -> MutexGuard<'_, HashMap<String, i64>> {
        self.used.lock()
    }

    /// Marks a ticket as used. Returns `false` if it was already used.
    fn spend(&self, ticket: &Ticket, now: i64) -> bool {
        let mut used = self.used();
        used.retain(|_, until| *until > now);
        used.insert(ticket.state.clone(), ticket.until).is_none()
    }
}

impl ProviderClient {
    async fn metadata(&self) -> Result<Arc<Metadata>, ApiError> {
        let known = || self.metadata.lock();
        if let Some((_, metadata)) = known().clone().filter(|(since, _)| since.elapsed() < METADATA_TTL) {
            return Ok(metadata);
        }
        let metadata = Arc::new(Metadata::fetch(&self.web).await?);
        *known() = Some((Instant::now(), Arc::clone(&metadata)));
        Ok(metadata)
    }
}

fn missing(policy: &Policy, name: &str) -> ApiError {
    let (name, known): (String, Vec<_>) = (name.chars().take(64).collect(), names(policy));
    let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
    ApiError::not_found(format!(
        "no such provider: {name} (providers on this node: {known}). Providers are available only on managers"
    ))
}

/// Returns the names of the configured providers.
pub fn names(policy: &Policy) -> Vec<&str> {
    policy.all::<Provider>().map(|(_, provider)| provider.name.as_str()).collect()
}

/// Returns whether `address` is an `http://` loopback URL.
pub fn is_own_machine(address: &str) -> bool {
    address.starts_with("http://") && http_client::is_safe(address)
}

/// Starts a login that ends with the provider redirecting the browser to `redirect`.
///
/// # Errors
///
/// Returns 404 if the provider is unknown, 502 if discovery fails, and 503 if the policy or the managers' key
/// is unavailable.
pub async fn begin(authorizer: &Authorizer, name: &str, redirect: &str) -> Result<PendingLogin, ApiError> {
    let contact = authorizer.providers.contact(authorizer, name)?;
    let (provider, metadata) = (&contact.web.provider, contact.metadata().await?);
    let (text, ticket) =
        Ticket::issue(&ticket::key(authorizer)?, name, redirect, authorizer.node.cluster.now().as_second())?;
    let scopes = provider.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid");
    let query = form(&[
        ("response_type", "code"),
        ("client_id", &provider.client_id),
        ("redirect_uri", redirect),
        ("scope", &["openid"].into_iter().chain(scopes).collect::<Vec<_>>().join(" ")),
        ("state", &ticket.state),
        ("nonce", &ticket.nonce),
        ("code_challenge", &credentials::digest(&ticket.verifier)),
        ("code_challenge_method", "S256"),
    ]);
    let endpoint = &metadata.authorization_endpoint;
    let url = format!("{endpoint}{}{query}", if endpoint.contains('?') { '&' } else { '?' });
    Ok(PendingLogin { url, state: ticket.state, ticket: text })
}

/// Completes a login by creating or updating the user and opening a session.
///
/// # Errors
///
/// Returns 401 if the ticket, code or ID token is invalid, 403 if the user cannot be admitted, 429 if the
/// source is throttled, and 502 if the provider fails. Also fails if the session cannot be stored.
pub async fn finish(
    authorizer: &Authorizer,
    audit_event: &AuditEvent,
    back: &LoginCallback,
) -> Result<IssuedToken, ApiError> {
    audit_event.is_of("", "provider");
    let (providers, now) = (&authorizer.providers, authorizer.node.cluster.now().as_second());
    let stale = || {
        ApiError::unauthorized(
            "cannot complete this login because it was started elsewhere, has expired, or was already \
             completed. Please log in again",
        )
    };
    let (contact, ticket, claims) = credentials::guess_code(authorizer, audit_event, async {
        let ticket = Ticket::read(&ticket::key(authorizer)?, &back.ticket, now);
        let ticket = ticket
            .filter(|ticket| ticket.state == back.state && !providers.used().contains_key(&ticket.state));
        let ticket = ticket.ok_or_else(stale)?;
        audit_event.is_of("", &format!("provider {}", ticket.provider));
        let contact = providers.contact(authorizer, &ticket.provider)?;
        let claims = redeem(&contact, &ticket, back, now).await?;
        if providers.spend(&ticket, now) { Ok((contact, ticket, claims)) } else { Err(stale()) }
    })
    .await?;
    let person = OidcUser::from_claims(&contact.web.provider, &claims);
    let by = format!("provider {}", ticket.provider);
    // Sync with the leader to see users that other managers have just created.
    authorizer.node.cluster.state().await?;
    let (name, step) =
        person.admit(&*crate::policy(authorizer)?).map_err(|error| ApiError::forbidden(error.to_string()))?;
    audit_event.is_of(&name, &by);
    let steps = vec![Step::Rely(Provider::key(&ticket.provider), contact.version), step];
    credentials::open_session(authorizer, audit_event, &name, steps).await
}

#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    #[serde(default)]
    access_token: String,
}

/// Exchanges an authorization code for the user's claims. Queries the UserInfo endpoint if the ID token lacks
/// the name or groups claim.
async fn redeem(
    contact: &ProviderClient,
    ticket: &Ticket,
    back: &LoginCallback,
    now: i64,
) -> Result<Vec<Claims>, ApiError> {
    let (web, provider, metadata) = (&contact.web, &contact.web.provider, contact.metadata().await?);
    // All providers share one redirect URI, so check the issuer to prevent mix-up attacks (RFC 9207).
    let is_named = metadata.authorization_response_iss_parameter_supported || !back.issuer.is_empty();
    if is_named && back.issuer != metadata.issuer {
        return Err(ApiError::unauthorized(format!(
            "the authorization response did not come from the provider {}",
            provider.name
        )));
    }
    let mut fields = vec![
        ("grant_type", "authorization_code"),
        ("code", &back.code),
        ("redirect_uri", &ticket.redirect),
        ("code_verifier", &ticket.verifier),
    ];
    let (id, secret) = (provider.client_id.as_str(), provider.client_secret.as_str());
    // RFC 6749, 2.3.1.
    let basic = (!secret.is_empty() && metadata.takes_basic()).then(|| {
        format!(
            "Basic {}",
            STANDARD.encode(format!("{}:{}", http_client::encode(id), http_client::encode(secret)))
        )
    });
    if basic.is_none() {
        fields.extend(
            [("client_id", id), ("client_secret", secret)].iter().filter(|(_, value)| !value.is_empty()),
        );
    }
    let tokens: Tokens =
        web.ask("redeem the authorization code", &metadata.token_endpoint, basic, form(&fields)).await?;
    let keys = web.ask("fetch the signing keys", &metadata.jwks_uri, None, String::new()).await?;
    let expected = ExpectedClaims { issuer: &metadata.issuer, client: id, nonce: &ticket.nonce, now };
    let signed = id_token::verify(&tokens.id_token, &keys, &expected).map_err(|reason| {
        ApiError::unauthorized(format!("the ID token of the provider {} {reason}", provider.name))
    })?;
    let is_whole = [&provider.name_claim, &provider.groups_claim]
        .iter()
        .all(|name| user::claim(&signed, name).is_some());
    let Some(endpoint) = metadata.userinfo_endpoint.as_ref().filter(|_| !is_whole) else {
        return Ok(vec![signed]);
    };
    let bearer = Some(format!("Bearer {}", tokens.access_token));
    let more: Claims = web.ask("fetch the user info", endpoint, bearer, String::new()).await?;
    // Core 1.0, 5.3.2.
    if more.get("sub") != signed.get("sub") {
        return Err(ApiError::unauthorized(format!(
            "the provider {} returned claims for another user. The subject in the UserInfo response \
             differs from the subject in the ID token",
            provider.name
        )));
    }
    Ok(vec![signed, more])
}

//! Supplies the `Authorization` header using basic or Docker token authentication (RFC 6750). Tokens are
//! renewed when they expire or are rejected.

use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use gantry_http_client::{Error as HttpError, Security, Transport, Upload};
use http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use http::{Method, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use super::auth::secret;
use super::challenge::Challenge;
use super::{Access, ClientError, RegistryAuth, Result, error_message, read_limited, retry_after, shown};

/// Token lifetime to assume when the token server's response does not include a lifetime. The value comes
/// from the distribution project's token specification.
const DEFAULT_TOKEN_TTL: Duration = Duration::from_secs(60);
/// How long before expiry a token is renewed, to allow for latency and clock skew.
const RENEWAL_MARGIN: Duration = Duration::from_secs(5);
/// The `client_id` sent to token servers.
const CLIENT_ID: &str = "gantry";

/// Caches the `Authorization` value and obtains a new one when challenged.
#[derive(Debug)]
pub(super) struct Authorizer {
    auth: RegistryAuth,
    access: Access,
    security: Security,
    /// If set, a token server may use plain HTTP only if its URL starts with this prefix.
    plain_only_at: Option<String>,
    state: Mutex<State>,
    /// Held while fetching a token, so that concurrent requests fetch only one.
    asking: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    header: Option<HeaderValue>,
    scopes: BTreeSet<String>,
    refresh_token: Option<RefreshToken>,
    /// The issuer and renewal deadline of the current token.
    source: Option<Source>,
}

#[derive(Clone, Debug)]
struct Source {
    realm: String,
    service: Option<String>,
    end: Instant,
}

/// A refresh token. It is as sensitive as a password, so `Debug` omits it.
#[derive(Clone)]
struct RefreshToken(String);

impl std::fmt::Debug for RefreshToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RefreshToken")
    }
}

/// The result of handling a challenge.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ChallengeOutcome {
    /// New credentials are available; retry the request.
    Anew,
    /// All available credentials have already been tried. Contains the reason for the failure, if known.
    Nothing(Option<&'static str>),
}

#[derive(Deserialize)]
struct TokenResponse {
    #[serde(default)]
    token: Option<String>,
    #[serde(default)]
    access_token: Option<String>,
    refresh_token: Option<String>,
    #[serde(default)]
    expires_in: serde_json::Value,
}

const QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

impl Authorizer {
    pub fn new(
        auth: Option<RegistryAuth>,
        scope: Option<String>,
        access: Access,
        security: Security,
    ) -> Self {
        let auth = auth.unwrap_or_default();
        let token = Some(&auth.registry_token).filter(|token| !token.is_empty());
        let header = token.and_then(|token| secret(&format!("Bearer {token}")));
        let state = State { header, scopes: scope.into_iter().collect(), ..State::default() };
        let (state, asking) = (Mutex::new(state), Default::default());
        Authorizer { auth, access, security, plain_only_at: None, state, asking }
    }

    pub fn with_plain_only_at(self, plain_only_at: Option<String>) -> Self {
        Authorizer { plain_only_at, ..self }
    }

    /// Returns the name of the requested action for error messages.
    pub fn access(&self) -> &'static str {
        match self.access {
            Access::Pull => "pull",
            Access::Push => "push",
            Access::Login => "login",
        }
    }

    pub fn add_scope(&self, scope: String) {
        let mut state = self.state.lock();
        if state.scopes.insert(scope) && self.auth.registry_token.is_empty() {
            // The current token does not cover the new scope.
            state.header = None;
        }
    }

    /// If the token server issued a refresh token, returns that token. The client can store the token instead
    /// of the password.
    pub fn refresh_token(&self) -> Option<String> {
        self.state.lock().refresh_token.clone().map(|token| token.0)
    }

    /// Returns the `Authorization` header value. A token that is about to expire is renewed first, so that an
    /// upload is not rejected after its data has been sent.
    pub async fn header(&self, transport: &Transport) -> Result<Option<HeaderValue>> {
        let (header, source) = {
            let state = self.state.lock();
            (state.header.clone(), state.source.clone())
        };
        match source.filter(|source| header.is_some() && source.end <= Instant::now()) {
            None => Ok(header),
            Some(source) => {
                self.renew(transport, &source.realm, source.service.as_deref(), header.as_ref()).await?;
                Ok(self.state.lock().header.clone())
            }
        }
    }

    /// Obtains credentials for the first authentication challenge in `challenges`. `sent` is the
    /// `Authorization` header value that the registry just rejected.
    pub async fn answer(
        &self,
        transport: &Transport,
        challenges: &[Challenge],
        sent: Option<&HeaderValue>,
    ) -> Result<ChallengeOutcome> {
        if !self.auth.registry_token.is_empty() {
            return Ok(ChallengeOutcome::Nothing(None));
        }
        match challenges.first() {
            None => Ok(ChallengeOutcome::Nothing(None)),
            Some(Challenge::Basic) => Ok(self.answer_basic(sent)),
            Some(Challenge::Bearer { realm, service, scope }) => {
                self.widen(scope.as_deref());
                self.renew(transport, realm, service.as_deref(), sent).await?;
                Ok(ChallengeOutcome::Anew)
            }
        }
    }

    fn answer_basic(&self, sent: Option<&HeaderValue>) -> ChallengeOutcome {
        let Some(header) = self.auth.basic_header() else {
            return ChallengeOutcome::Nothing(Some("no basic auth credentials"));
        };
        if sent == Some(&header) {
            return ChallengeOutcome::Nothing(None);
        }
        let mut state = self.state.lock();
        (state.header, state.source) = (Some(header), None);
        ChallengeOutcome::Anew
    }

    /// Extends the token scope with the actions that an authentication challenge requests. An action is added
    /// only if the scope already includes the action's repository.
    fn widen(&self, scope: Option<&str>) {
        let mut state = self.state.lock();
        let known: Vec<String> = state.scopes.iter().filter_map(|scope| repository_of(scope)).collect();
        let wanted = scope.unwrap_or_default().split(' ').filter(|scope| scope.len() < 1000);
        let wanted = wanted.filter(|scope| repository_of(scope).is_some_and(|found| known.contains(&found)));
        let covered = |scope: &str, scopes: &BTreeSet<String>| {
            let actions = scope.rsplit(':').next().unwrap_or_default();
            let of = repository_of(scope);
            let same = scopes.iter().filter(|known| repository_of(known) == of);
            let have: Vec<&str> =
                same.flat_map(|known| known.rsplit(':').next().unwrap_or("").split(',')).collect();
            actions.split(',').all(|action| have.contains(&action))
        };
        for scope in wanted {
            if !covered(scope, &state.scopes) {
                state.scopes.insert(scope.to_owned());
            }
        }
    }

    async fn renew(
        &self,
        transport: &Transport,
        realm: &str,
        service: Option<&str>,
        refused: Option<&HeaderValue>,
    ) -> Result<()> {
        let _turn = self.asking.lock().await;
        {
            let state = self.state.lock();
            // A concurrent request has already obtained a new token.
            if state.header.is_some() && state.header.as_ref() != refused && state.source.is_some() {
                return Ok(());
            }
        }
        let begun = Instant::now();
        let answer = self.token(transport, realm, service).await?;
        let life = answer.expires_in.as_f64().filter(|life| life.is_finite() && *life > 0.0);
        let life = life.map_or(DEFAULT_TOKEN_TTL, |life| Duration::from_secs_f64(life.min(1e6)));
        let token = [answer.token, answer.access_token].into_iter().flatten().find(|token| !token.is_empty());
        let protocol = |what: &str| ClientError::Protocol { url: shown(realm), what: what.to_owned() };
        let token = token.ok_or_else(|| protocol("the token server returned no token"))?;
        let header = secret(&format!("Bearer {token}"));
        let header = header.ok_or_else(|| protocol("the token is not a valid HTTP header value"))?;
        let end = begun + life.saturating_sub(RENEWAL_MARGIN).max(life / 2);
        let mut state = self.state.lock();
        if let Some(token) = answer.refresh_token.filter(|token| !token.is_empty()) {
            state.refresh_token = Some(RefreshToken(token));
        }
        state.source = Some(Source { realm: realm.to_owned(), service: service.map(str::to_owned), end });
        state.header = Some(header);
        Ok(())
    }

    async fn token(
        &self,
        transport: &Transport,
        realm: &str,
        service: Option<&str>,
    ) -> Result<TokenResponse> {
        let protocol = |what: &str| ClientError::Protocol { url: shown(realm), what: what.to_owned() };
        if self.security == Security::Verified && !realm.starts_with("https://") {
            return Err(protocol(
                "insecure token server: the registry uses https but its token server does not",
            ));
        }
        if !realm.starts_with("https://")
            && self.plain_only_at.as_ref().is_some_and(|own| !realm.starts_with(own))
        {
            return Err(protocol(
                "insecure token server: because this node has users or scoped sockets, the token server \
                 must use https or be the registry itself",
            ));
        }
        // A server that gives a new refresh token may revoke the old one.
        let kept = self.refresh_token().filter(|_| !self.auth.identity_token.is_empty());
        let refresh =
            kept.or_else(|| Some(self.auth.identity_token.clone()).filter(|token| !token.is_empty()));
        let answer = match &refresh {
            None => self.token_by_password(transport, realm, service).await?,
            Some(token) => self.token_by_refresh(transport, realm, service, token).await?,
        };
        let (status, retry_after) = (answer.status(), retry_after(answer.headers()));
        if !status.is_success() {
            let method = if refresh.is_some() { Method::POST } else { Method::GET };
            let message = error_message(answer, transport)
                .await
                .unwrap_or_else(|| format!("token server returned {status}"));
            // OAuth 2 rejects a grant with status 400 (RFC 6749, section 5.2).
            return Err(match status {
                StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::BAD_REQUEST => {
                    ClientError::Denied { access: self.access(), repository: self.shown_scope(), message }
                }
                _ => HttpError::Status { method, url: shown(realm), status, message, retry_after }.into(),
            });
        }
        let body = read_limited(answer, 1024 * 1024, realm, transport).await?;
        serde_json::from_slice(&body).map_err(|_| protocol("the token server's response is not valid JSON"))
    }

    fn scopes(&self) -> Vec<String> {
        self.state.lock().scopes.iter().cloned().collect()
    }

    /// Returns the requested repository for error messages.
    fn shown_scope(&self) -> String {
        let scopes = self.scopes();
        scopes.first().and_then(|scope| repository_of(scope)).unwrap_or_else(|| "the registry".to_owned())
    }

    async fn token_by_password(
        &self,
        transport: &Transport,
        realm: &str,
        service: Option<&str>,
    ) -> Result<super::HttpResponse> {
        let mut pairs: Vec<(&str, String)> = Vec::new();
        pairs.extend(service.map(|service| ("service", service.to_owned())));
        pairs.extend(self.scopes().into_iter().map(|scope| ("scope", scope)));
        pairs.extend(self.auth.user().map(|(user, _)| ("account", user)));
        if self.access == Access::Login {
            // Request a refresh token so that the client need not store the password.
            pairs.extend([("offline_token", "true".to_owned()), ("client_id", CLIENT_ID.to_owned())]);
        }
        let separator = if realm.contains('?') { '&' } else { '?' };
        let url =
            if pairs.is_empty() { realm.to_owned() } else { format!("{realm}{separator}{}", form(&pairs)) };
        let mut headers = HeaderMap::new();
        if let Some(value) = self.auth.basic_header() {
            headers.insert(AUTHORIZATION, value);
        }
        Ok(transport.send(&Method::GET, &url, headers, &Upload::Empty).await?)
    }

    async fn token_by_refresh(
        &self,
        transport: &Transport,
        realm: &str,
        service: Option<&str>,
        token: &str,
    ) -> Result<super::HttpResponse> {
        let pairs = [
            ("grant_type", "refresh_token".to_owned()),
            ("service", service.unwrap_or_default().to_owned()),
            ("client_id", CLIENT_ID.to_owned()),
            ("scope", self.scopes().join(" ")),
            ("refresh_token", token.to_owned()),
        ];
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"));
        Ok(transport.send(&Method::POST, realm, headers, &Upload::Bytes(Bytes::from(form(&pairs)))).await?)
    }
}

/// Extracts `NAME`, which may contain a host and port, from `repository:NAME:ACTIONS`.
fn repository_of(scope: &str) -> Option<String> {
    let (name, _) = scope.strip_prefix("repository:")?.rsplit_once(':')?;
    Some(name.to_owned())
}

fn form(pairs: &[(&str, String)]) -> String {
    let pairs = pairs.iter().map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, QUERY)));
    pairs.collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_widens_the_scope_of_its_own_repository_only() {
        let scope = "repository:team/app:pull,push".to_owned();
        let authorizer = Authorizer::new(None, Some(scope.clone()), Access::Push, Security::Verified);
        authorizer.widen(Some("repository:team/app:pull"));
        assert_eq!(authorizer.scopes(), std::slice::from_ref(&scope), "it is covered already");
        authorizer.widen(Some("repository:other/app:push registry:catalog:* repository:team/app:delete"));
        assert_eq!(authorizer.scopes(), ["repository:team/app:delete".to_owned(), scope]);
    }
}

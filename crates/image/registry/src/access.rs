//! Registry authentication and authorization, including `WWW-Authenticate` challenges.
//!
//! A registry is either open, protected by passwords ([`Users`]) or protected by bearer tokens ([`Tokens`]).
//! If an [`ExternalAuthorizer`] is configured and has users, it decides on every request that the registry's
//! own settings do not explicitly allow.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;

use crate::problem::{BASIC_CHALLENGE, Problem};

pub mod authorizer;
mod htpasswd;
mod token;

use authorizer::{AccessAction, AccessRequest, Authorization, Client, ExternalAuthorizer, Unrestricted};
pub use htpasswd::{HtpasswdError, Users};
use token::TokenRefusal;
pub use token::{TokenError, Tokens};

/// Access control settings of a registry.
#[derive(Debug, Default)]
pub struct Access {
    /// How clients authenticate.
    pub method: AuthMethod,
    /// Whether anonymous clients may pull from repositories (but not list them). Credentials are still
    /// verified if a client sends them.
    pub anonymous_pull: bool,
    /// An additional source of users and permissions.
    pub authorizer: Option<Arc<dyn ExternalAuthorizer>>,
}

/// A client authentication method.
#[derive(Debug, Default)]
pub enum AuthMethod {
    /// No authentication: every client has full access.
    #[default]
    Open,
    /// Basic authentication: every user has full access.
    Users(Users),
    /// Bearer token authentication: the token lists the permitted actions.
    Tokens(Tokens),
}

/// The access that a request requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RequiredAccess {
    /// The `/v2/` endpoint, which clients use to detect a registry and verify credentials.
    Base,
    /// The list of all repositories.
    Catalog,
    /// Actions on specific repositories.
    Repositories(Vec<Scope>),
}

/// An action on one repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Scope {
    pub repository: String,
    pub actions: &'static [&'static str],
}

pub(crate) const PULL: &[&str] = &["pull"];
pub(crate) const PUSH: &[&str] = &["pull", "push"];
pub(crate) const DELETE: &[&str] = &["delete"];

impl RequiredAccess {
    fn only_reads(&self) -> bool {
        match self {
            RequiredAccess::Base | RequiredAccess::Catalog => false,
            RequiredAccess::Repositories(scopes) => scopes.iter().all(|scope| scope.actions == PULL),
        }
    }

    /// Formats the access as a token scope, such as `repository:NAME:pull,push`.
    fn scope(&self) -> Option<String> {
        match self {
            RequiredAccess::Base => None,
            RequiredAccess::Catalog => Some("registry:catalog:*".to_owned()),
            RequiredAccess::Repositories(scopes) => {
                let texts = scopes
                    .iter()
                    .map(|scope| format!("repository:{}:{}", scope.repository, scope.actions.join(",")));
                Some(texts.collect::<Vec<_>>().join(" "))
            }
        }
    }
}

impl Access {
    /// Authenticates and authorizes a request. The client is identified from the `authorization` header. Any
    /// value that the caller sets in `knock.client` is ignored.
    pub(crate) async fn admit(
        &self,
        wanted: &RequiredAccess,
        authorization: Option<&HeaderValue>,
        knock: AccessRequest<'_>,
    ) -> Result<Box<dyn Authorization>, Problem> {
        let Some(authorizer) = self.authorizer.as_ref().filter(|authorizer| authorizer.has_users()) else {
            self.check(wanted, authorization).await?;
            return Ok(Box::new(Unrestricted));
        };
        let own =
            async |user, by| Client::Own { user, by, refusal: self.check(wanted, authorization).await.err() };
        let client = match (&self.method, authorization.and_then(credentials)) {
            _ if authorization.is_none() && self.anonymous_pull && wanted.only_reads() => {
                return Ok(Box::new(Unrestricted));
            }
            (AuthMethod::Tokens(_), _) if authorization.is_none() => return Err(self.refusal(wanted, None)),
            (AuthMethod::Tokens(_), _) => own(String::new(), "issuer").await,
            (AuthMethod::Users(users), Some((user, _))) if users.knows(&user) => own(user, "htpasswd").await,
            (_, Some((user, password))) => Client::Password { user, password },
            (_, None) => Client::Anonymous,
        };
        // Pulls are not audited, so they need not wait for an authorizer that is not ready.
        if matches!((&client, knock.action), (Client::Own { refusal: None, .. }, AccessAction::Pull(_))) {
            return Ok(Box::new(Unrestricted));
        }
        authorizer.admit(AccessRequest { client, ..knock }).await
    }

    /// Checks a request against the registry's own settings, without the external authorizer.
    async fn check(
        &self,
        wanted: &RequiredAccess,
        authorization: Option<&HeaderValue>,
    ) -> Result<(), Problem> {
        if matches!(self.method, AuthMethod::Open) {
            return Ok(());
        }
        let Some(authorization) = authorization else {
            let free = self.anonymous_pull && wanted.only_reads();
            return if free { Ok(()) } else { Err(self.refusal(wanted, None)) };
        };
        let text = authorization.to_str().unwrap_or_default();
        let (scheme, value) = text.split_once(' ').unwrap_or((text, ""));
        let refused = match &self.method {
            AuthMethod::Open => None,
            AuthMethod::Users(users) => {
                let given = scheme.eq_ignore_ascii_case("basic").then_some(value).and_then(name_and_password);
                match given {
                    Some((user, password)) if users.verify(&user, &password).await => None,
                    _ => Some("invalid_credentials"),
                }
            }
            AuthMethod::Tokens(tokens) => {
                let given = scheme.eq_ignore_ascii_case("bearer").then_some(value.trim());
                tokens.verify(given.unwrap_or_default(), wanted).err().map(TokenRefusal::code)
            }
        };
        refused.map_or(Ok(()), |error| Err(self.refusal(wanted, Some(error))))
    }

    fn refusal(&self, wanted: &RequiredAccess, error: Option<&str>) -> Problem {
        let challenge = match &self.method {
            AuthMethod::Open | AuthMethod::Users(_) => BASIC_CHALLENGE.to_owned(),
            AuthMethod::Tokens(tokens) => tokens.challenge(wanted.scope().as_deref(), error),
        };
        Problem::Unauthorized(challenge)
    }
}

/// Extracts the username and password from an `Authorization` header. A bearer token is returned as a
/// password with an empty username.
fn credentials(authorization: &HeaderValue) -> Option<(String, String)> {
    let (scheme, value) = authorization.to_str().ok()?.split_once(' ')?;
    match scheme.to_ascii_lowercase().as_str() {
        "basic" => name_and_password(value),
        "bearer" => Some((String::new(), value.trim().to_owned())),
        _ => None,
    }
}

/// Decodes `Basic` credentials (RFC 7617).
fn name_and_password(value: &str) -> Option<(String, String)> {
    let decoded = String::from_utf8(STANDARD.decode(value.trim()).ok()?).ok()?;
    let (user, password) = decoded.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}

//! Access: who may do what at the registry, and which challenge a client without the right gets.
//!
//! A registry is open to everybody, or to users with a password ([`Users`]), or to clients with an issuer's
//! token ([`Tokens`]). A [`ExternalAuthorizer`] with users decides about everything that these settings do not allow in so many words.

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

/// Who may use the registry.
#[derive(Debug, Default)]
pub struct Access {
    /// How clients show who they are.
    pub method: AuthMethod,
    /// Whether everybody may read repositories whose names they know. Credentials that a client sends are
    /// checked anyway.
    pub anonymous_pull: bool,
    /// Who else has users for it.
    pub authorizer: Option<Arc<dyn ExternalAuthorizer>>,
}

/// How clients show who they are.
#[derive(Debug, Default)]
pub enum AuthMethod {
    /// Not at all: everybody may do everything.
    #[default]
    Open,
    /// By name and password; users may do everything.
    Users(Users),
    /// By a token that says what they may do.
    Tokens(Tokens),
}

/// What a request wants to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RequiredAccess {
    /// To learn that this is a registry and that the credentials are right.
    Base,
    /// The list of all repositories.
    Catalog,
    /// Something with repositories.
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

    /// In the terms of the token specification: `repository:NAME:pull,push …`.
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
    /// Refuses who may not. `knock` has no client yet.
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
        // Nobody notes a pull, so it need not wait for a warden who is not ready.
        if matches!((&client, knock.action), (Client::Own { refusal: None, .. }, AccessAction::Pull(_))) {
            return Ok(Box::new(Unrestricted));
        }
        authorizer.admit(AccessRequest { client, ..knock }).await
    }

    /// Decides by the registry's own settings.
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
                let given =
                    Some(value).filter(|_| scheme.eq_ignore_ascii_case("basic")).and_then(name_and_password);
                match given {
                    Some((user, password)) if users.verify(&user, &password).await => None,
                    _ => Some("invalid_credentials"),
                }
            }
            AuthMethod::Tokens(tokens) => {
                let given = Some(value.trim()).filter(|_| scheme.eq_ignore_ascii_case("bearer"));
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

/// The name and the password in a header. A bearer's token is a password without a name.
fn credentials(authorization: &HeaderValue) -> Option<(String, String)> {
    let (scheme, value) = authorization.to_str().ok()?.split_once(' ')?;
    match scheme.to_ascii_lowercase().as_str() {
        "basic" => name_and_password(value),
        "bearer" => Some((String::new(), value.trim().to_owned())),
        _ => None,
    }
}

/// Reads what follows `Basic` (RFC 7617).
fn name_and_password(value: &str) -> Option<(String, String)> {
    let decoded = String::from_utf8(STANDARD.decode(value.trim()).ok()?).ok()?;
    let (user, password) = decoded.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}

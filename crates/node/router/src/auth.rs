//! HTTP Basic authentication (RFC 7617) for routes, with users in `htpasswd` format.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_credentials::htpasswd::{self, EntryError};
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName};

/// An invalid list of users.
#[derive(Debug, Clone, thiserror::Error)]
pub enum UsersError {
    #[error(transparent)]
    Syntax(EntryError),
    #[error("{0}. If the password hash is in a Compose file, escape each $ as $$")]
    Hash(EntryError),
    #[error("at least one user is required")]
    Empty,
}

/// A route's Basic authentication settings.
#[derive(Debug)]
pub struct Users {
    users: htpasswd::Users,
    /// The realm sent in the `WWW-Authenticate` challenge.
    pub realm: String,
    /// Whether to remove the `Authorization` header before forwarding.
    pub is_hidden: bool,
    /// The header that passes the authenticated username to the backend, if any.
    pub header: Option<HeaderName>,
}

impl Users {
    /// Parses `name:hash` lines.
    pub fn parse<'t>(lines: impl Iterator<Item = &'t str>, realm: &str) -> Result<Self, UsersError> {
        let users =
            lines.map(str::parse).collect::<Result<htpasswd::Users, _>>().map_err(|error| match error {
                EntryError::Syntax => UsersError::Syntax(error),
                EntryError::Hash(_) => UsersError::Hash(error),
            })?;
        if users.is_empty() {
            return Err(UsersError::Empty);
        }
        let realm = realm.replace(['"', '\\'], "").chars().filter(|c| !c.is_control()).collect();
        Ok(Self { users, realm, is_hidden: false, header: None })
    }

    /// Verifies a request's credentials and returns the username if they are valid.
    pub async fn who(&self, headers: &HeaderMap) -> Option<String> {
        let (scheme, coded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
        let text = STANDARD.decode(coded.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let text = text.filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        let (user, password) = text.split_once(':')?;
        self.users.verify(user, password).await.then(|| user.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_authorization_header_names_the_user() {
        let users =
            Users::parse(["test:$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/"].into_iter(), "x").expect("users");
        let who = async |scheme: &str, credentials: &str| {
            let value = format!("{scheme} {}", STANDARD.encode(credentials)).parse().expect("a value");
            users.who(&HeaderMap::from_iter([(AUTHORIZATION, value)])).await
        };
        assert_eq!(who("Basic", "test:test").await.as_deref(), Some("test"));
        assert_eq!(who("Basic", "test:wrong").await, None);
        assert_eq!(who("Basic", "nobody:test").await, None);
        assert_eq!(who("Bearer", "test:test").await, None);
        assert_eq!(users.who(&HeaderMap::new()).await, None);
        let reason = Users::parse(std::iter::once("anna:geheim"), "x").expect_err("no hash").to_string();
        assert!(reason.contains("escape each $ as $$") && !reason.contains("geheim"), "{reason}");
    }
}

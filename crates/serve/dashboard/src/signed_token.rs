//! HMAC-signed tokens for login links and for sessions that are not stored in the cluster.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use gantry_http_server::ApiError;
use ring::hmac;

/// The intended use of a signed token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Link,
    Session,
}

impl Purpose {
    fn word(self) -> &'static str {
        match self {
            Purpose::Link => "link",
            Purpose::Session => "session",
        }
    }
}

/// The identity that a signed token represents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Holder {
    /// The root user of a node.
    Root,
    /// A client of a cluster that has no users. The client has root permissions until the first user is
    /// created. The string is the client's htpasswd user name. If the client logged in through a link, the
    /// string is empty.
    Anybody(String),
    /// A client that authenticated with the API token that has this ID. The dashboard session has the same
    /// permissions as the API token. If the API token is revoked, the session becomes invalid.
    Token(String),
    /// A cluster user. Redeeming a login link issued to this user creates a session that is stored in the
    /// cluster.
    User(String),
}

impl Holder {
    /// Serializes the identity for inclusion in a token. The encoding is unambiguous because htpasswd names
    /// cannot contain a colon.
    fn text(&self) -> String {
        match self {
            Self::Root => "root:".to_owned(),
            Self::Anybody(name) => name.clone(),
            Self::Token(id) => format!("token:{id}"),
            Self::User(name) => format!("user:{name}"),
        }
    }

    fn read(text: &str) -> Option<Self> {
        match text.split_once(':') {
            None => Some(Self::Anybody(text.to_owned())),
            Some(("root", "")) => Some(Self::Root),
            Some(("token", id)) => Some(Self::Token(id.to_owned())),
            Some(("user", name)) => Some(Self::User(name.to_owned())),
            Some(_) => None,
        }
    }
}

/// The verified contents of a signed token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedToken {
    /// A random ID, used for revocation.
    pub id: String,
    /// The expiry time in Unix seconds.
    pub until: i64,
    /// The identity that the token represents.
    pub holder: Holder,
}

/// Creates a token of the form `PURPOSE.UNTIL.ID.HOLDER.SIGNATURE`.
pub fn sign(key: &hmac::Key, purpose: Purpose, until: i64, holder: &Holder) -> Result<String, ApiError> {
    let id = BASE64.encode(gantry_auth::credentials::random::<16>()?);
    let text = format!("{}.{until}.{id}.{}", purpose.word(), BASE64.encode(holder.text()));
    let signature = hmac::sign(key, text.as_bytes());
    Ok(format!("{text}.{}", BASE64.encode(signature)))
}

/// Parses a token. Returns `None` if it is forged, expired or meant for another purpose.
pub fn verify(key: &hmac::Key, purpose: Purpose, text: &str, now: i64) -> Option<SignedToken> {
    let (signed, signature) = text.rsplit_once('.')?;
    hmac::verify(key, signed.as_bytes(), &BASE64.decode(signature).ok()?).ok()?;
    let mut parts = signed.strip_prefix(purpose.word())?.strip_prefix('.')?.split('.');
    let until = parts.next()?.parse().ok().filter(|until| *until > now)?;
    let id = parts.next()?.to_owned();
    let holder = Holder::read(str::from_utf8(&BASE64.decode(parts.next()?).ok()?).ok()?)?;
    Some(SignedToken { id, until, holder })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(secret: &[u8]) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, secret)
    }

    #[test]
    fn only_what_was_signed_for_this_purpose_is_good() {
        let key_a = key(b"a");
        let link = sign(&key_a, Purpose::Link, 100, &Holder::Root).unwrap();
        assert_eq!(verify(&key_a, Purpose::Link, &link, 99).unwrap().holder, Holder::Root);
        for holder in
            [Holder::Anybody("root".into()), Holder::Token("1a".into()), Holder::User("anna.b".into())]
        {
            let session = sign(&key_a, Purpose::Session, 100, &holder).unwrap();
            assert_eq!(verify(&key_a, Purpose::Session, &session, 99).unwrap().holder, holder);
        }
        assert_eq!(verify(&key_a, Purpose::Link, &link, 100), None, "too old");
        assert_eq!(verify(&key_a, Purpose::Session, &link, 99), None, "a link is no session");
        assert_eq!(verify(&key(b"b"), Purpose::Link, &link, 99), None, "another cluster's");
        assert_eq!(verify(&key_a, Purpose::Link, &link.replace(".100.", ".900."), 99), None);
        for rubbish in ["", ".", "link", "link.1", "session.9999999999999.x."] {
            assert_eq!(verify(&key_a, Purpose::Session, rubbish, 0), None, "{rubbish}");
        }
    }
}

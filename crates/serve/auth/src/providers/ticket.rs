//! Login tickets: signed strings that hold everything a manager needs to finish a login.

use crate::Authorizer;
use crate::credentials;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use gantry_http_server::ApiError;
use ring::hmac;

/// How long a user has to log in at the provider, in seconds.
const TTL_SECS: i64 = 10 * 60;

/// A ticket's contents and the secrets derived from it.
#[derive(Debug, PartialEq, Eq)]
pub struct Ticket {
    pub provider: String,
    pub redirect: String,
    /// The expiry time in Unix seconds.
    pub until: i64,
    pub state: String,
    pub nonce: String,
    /// The PKCE code verifier, which is needed to redeem the authorization code. Only managers can derive the
    /// verifier. No one else can therefore redeem the code, even if the OAuth client has no secret.
    pub verifier: String,
}

/// Returns the ticket signing key, which only managers have.
pub fn key(authorizer: &Authorizer) -> Result<hmac::Key, ApiError> {
    credentials::managers_key(authorizer, "gantry provider").ok_or_else(|| {
        ApiError::unavailable(format!("node {} is not a manager: log in on a manager", authorizer.node.name))
    })
}

impl Ticket {
    /// Issues a ticket, and returns it in encoded and parsed form.
    pub fn issue(
        key: &hmac::Key,
        provider: &str,
        redirect: &str,
        now: i64,
    ) -> Result<(String, Self), ApiError> {
        let random = BASE64.encode(credentials::random::<32>()?);
        let body =
            format!("{}.{random}.{}.{}", now + TTL_SECS, BASE64.encode(provider), BASE64.encode(redirect));
        let text = format!("{body}.{}", derive(key, "signature", &body));
        let ticket = Self::read(key, &text, now)
            .ok_or_else(|| ApiError::internal("failed to verify a newly issued login ticket"))?;
        Ok((text, ticket))
    }

    /// Parses a ticket. Returns `None` if it is malformed, forged or expired.
    pub fn read(key: &hmac::Key, text: &str, now: i64) -> Option<Self> {
        let (body, signature) = text.rsplit_once('.')?;
        hmac::verify(key, format!("signature {body}").as_bytes(), &BASE64.decode(signature).ok()?).ok()?;
        let [until, _, provider, redirect] = body.split('.').collect::<Vec<_>>()[..] else { return None };
        let decoded = |part| String::from_utf8(BASE64.decode(part).ok()?).ok();
        Some(Self {
            provider: decoded(provider)?,
            redirect: decoded(redirect)?,
            until: until.parse().ok().filter(|until| *until > now)?,
            state: derive(key, "state", body),
            nonce: derive(key, "nonce", body),
            verifier: derive(key, "verifier", body),
        })
    }
}

fn derive(key: &hmac::Key, purpose: &str, body: &str) -> String {
    BASE64.encode(hmac::sign(key, format!("{purpose} {body}").as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_is_good_for_a_while_in_its_own_cluster() {
        let [own, other] = [b"a", b"b"].map(|secret| hmac::Key::new(hmac::HMAC_SHA256, secret));
        let (text, ticket) = Ticket::issue(&own, "a.b", "http://127.0.0.1:1/callback", 100).unwrap();
        assert!(
            [&ticket.state, &ticket.nonce, &ticket.verifier].iter().all(|secret| !text.contains(*secret))
        );
        assert_eq!(Ticket::read(&own, &text, 99 + TTL_SECS), Some(ticket));
        assert_eq!(Ticket::read(&own, &text, 100 + TTL_SECS), None);
        assert_eq!(Ticket::read(&other, &text, 100), None);
        assert_eq!(Ticket::read(&own, &format!("9{text}"), 100), None);
    }
}

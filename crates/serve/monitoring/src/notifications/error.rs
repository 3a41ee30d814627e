//! The reasons why a message was not delivered.

use gantry_http_client::ConnectError;
use gantry_http_client::tls::TrustError;
use gantry_model::error::chain;
use gantry_model::history::one_line;
use http::StatusCode;
use std::time::Duration;

/// The maximum length of a description, in characters.
const MAX_LEN: usize = 400;
/// A part of a secret URL that is at least this long may be its token.
const MIN_TOKEN_LEN: usize = 8;

/// A failure to send a message. No variant has the path of a URL, which may be the credential.
#[derive(Debug, thiserror::Error)]
pub enum DeliveryError {
    #[error("secret {0} does not exist, is empty, or is not text")]
    Secret(String),
    #[error("the channel's URL, or its secret, is not a valid {0}")]
    Invalid(&'static str),
    #[error("failed to connect to {0}")]
    Connect(String, #[source] ConnectError),
    #[error("{0} did not respond with TLS. If it uses plain HTTP, start the URL with http://")]
    PlainHttp(String),
    #[error("the connection to {0} has failed")]
    Broken(String, #[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    #[error("{host} answered {status}: {answer}")]
    Status { host: String, status: StatusCode, answer: String },
    #[error("invalid email address {0:?}")]
    Address(String),
    #[error("failed to compose the email")]
    Compose(#[source] lettre::error::Error),
    #[error("failed to read the CA certificates for {0}")]
    Trust(String, #[source] TrustError),
    #[error(
        "{0} does not offer STARTTLS, so the password was not sent. If it expects TLS at once, use smtps://"
    )]
    NoTls(String),
    /// The message of lettre's error includes its cause.
    #[error("failed to {step} at {host}: {cause}")]
    Smtp { step: &'static str, host: String, cause: lettre::transport::smtp::Error },
}

impl DeliveryError {
    /// Describes the failure in one line without `secret`, which a server may quote in its answer.
    pub fn describe(&self, secret: &str) -> String {
        let text = match secret.split_once("://") {
            Some((_, rest)) => {
                let (authority, path) = rest.split_once(['/', '?']).unwrap_or((rest, ""));
                let password = authority.rsplit_once('@').and_then(|(login, _)| login.rsplit(':').next());
                let tokens = path.split(['/', '?', '&', '=']).filter(|it| it.len() >= MIN_TOKEN_LEN);
                tokens.chain(password).fold(chain(self), |text, token| hide(&text, token))
            }
            None => chain(self),
        };
        one_line(hide(&text, secret).trim_end_matches([' ', ':', '\n']), MAX_LEN)
    }
}

fn hide(text: &str, secret: &str) -> String {
    if secret.is_empty() { text.to_owned() } else { text.replace(secret, "***") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answer_of_a_server_is_shown_without_the_secret() {
        let describe = |answer: &str, secret| {
            let (host, answer) = ("chat.example.org".to_owned(), answer.to_owned());
            DeliveryError::Status { host, status: StatusCode::NOT_FOUND, answer }.describe(secret)
        };
        assert_eq!(
            describe("Cannot POST /hooks/x7Kq2mVw9z\n", "https://chat.example.org/hooks/x7Kq2mVw9z"),
            "chat.example.org answered 404 Not Found: Cannot POST /hooks/***"
        );
        assert!(describe("no bot 12:abc", "12:abc").ends_with("no bot ***"));
        assert_eq!(describe("", ""), "chat.example.org answered 404 Not Found");
    }
}

//! A login is what the client's user has for a registry: a password, or a token that the client fetches itself.

use super::{Secret, Session, SessionError, channel};
use crate::proto::moby::filesync::v1::auth_client::AuthClient;
use crate::proto::moby::filesync::v1::{CredentialsRequest, FetchTokenRequest};
use std::time::Duration;

/// A user of a registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The user's name. Empty: the secret is a refresh token.
    pub username: String,
    /// The password or the refresh token.
    pub secret: Secret,
}

/// What a registry's token server has to be asked.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TokenRequest {
    /// The registry, to find the login.
    pub host: String,
    /// The token server's address, from the registry's challenge.
    pub realm: String,
    /// The service that the token is for, from the challenge.
    pub service: String,
    /// `repository:library/alpine:pull` …
    pub scopes: Vec<String>,
}

/// A bearer token of a registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    /// The token.
    pub token: Secret,
    /// How long it is good for; nothing if the server does not say.
    pub lifetime: Option<Duration>,
}

impl Session {
    /// The client's login for a registry; `None` if it has none. Docker Hub is `registry-1.docker.io`.
    pub async fn credentials(&self, host: &str) -> Result<Option<Credentials>, SessionError> {
        if !self.offers("/moby.filesync.v1.Auth/Credentials") {
            return Ok(None);
        }
        let mut client = AuthClient::with_origin(self.0.channel.clone(), channel::origin());
        let answer = client
            .credentials(CredentialsRequest { host: host.to_owned() })
            .await
            .map_err(|status| SessionError::from_status(&format!("ask for the login of {host}"), &status))?
            .into_inner();
        let credentials =
            Credentials { username: answer.username, secret: Secret::new(answer.secret.into_bytes()) };
        Ok(Some(credentials).filter(|login| !login.secret.reveal().is_empty()))
    }

    /// A token that the client fetches from a registry's token server, so that its password stays with it.
    pub async fn token(&self, request: TokenRequest) -> Result<Token, SessionError> {
        let operation = format!("have the client fetch a token for {}", request.host);
        self.require(&operation, "/moby.filesync.v1.Auth/FetchToken")?;
        let mut client = AuthClient::with_origin(self.0.channel.clone(), channel::origin());
        let request = FetchTokenRequest {
            client_id: "gantry".to_owned(),
            host: request.host,
            realm: request.realm,
            service: request.service,
            scopes: request.scopes,
        };
        let answer = client
            .fetch_token(request)
            .await
            .map_err(|status| SessionError::from_status(&operation, &status))?
            .into_inner();
        let lifetime = u64::try_from(answer.expires_in).ok().filter(|seconds| *seconds > 0);
        Ok(Token {
            token: Secret::new(answer.token.into_bytes()),
            lifetime: lifetime.map(Duration::from_secs),
        })
    }
}

//! Registry authentication through the client: credentials and client-fetched tokens.

use super::{Secret, Session, SessionError, channel};
use crate::proto::moby::filesync::v1::auth_client::AuthClient;
use crate::proto::moby::filesync::v1::{CredentialsRequest, FetchTokenRequest};
use std::time::Duration;

/// Credentials for a registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credentials {
    /// Username. If empty, `secret` is a refresh token.
    pub username: String,
    /// The password or the refresh token.
    pub secret: Secret,
}

/// Parameters of a registry token request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TokenRequest {
    /// Registry host, which selects the credentials.
    pub host: String,
    /// The token server's address, from the registry's challenge.
    pub realm: String,
    /// The service that the token is for, from the challenge.
    pub service: String,
    /// Requested scopes, such as `repository:library/alpine:pull`.
    pub scopes: Vec<String>,
}

/// A registry bearer token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    /// The token value.
    pub token: Secret,
    /// Validity period, or `None` if the server did not specify one.
    pub lifetime: Option<Duration>,
}

impl Session {
    /// Returns the client's credentials for a registry, if any. Docker Hub's host is `registry-1.docker.io`.
    ///
    /// # Errors
    ///
    /// Fails if the client reports an error or disconnects.
    pub async fn credentials(&self, host: &str) -> Result<Option<Credentials>, SessionError> {
        if !self.offers("/moby.filesync.v1.Auth/Credentials") {
            return Ok(None);
        }
        let mut client = AuthClient::with_origin(self.0.channel.clone(), channel::origin());
        let answer = client
            .credentials(CredentialsRequest { host: host.to_owned() })
            .await
            .map_err(|status| SessionError::from_status(&format!("get credentials for {host}"), &status))?
            .into_inner();
        let credentials =
            Credentials { username: answer.username, secret: Secret::new(answer.secret.into_bytes()) };
        Ok(Some(credentials).filter(|login| !login.secret.reveal().is_empty()))
    }

    /// Asks the client to fetch a registry token, so that its password never reaches the daemon.
    ///
    /// # Errors
    ///
    /// Fails if the client does not support `FetchToken`, cannot obtain the token or disconnects.
    pub async fn token(&self, request: TokenRequest) -> Result<Token, SessionError> {
        let operation = format!("fetch a token for {} through the client", request.host);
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

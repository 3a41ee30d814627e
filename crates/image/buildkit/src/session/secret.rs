//! Build secrets provided by the client.

use super::{Session, SessionError, channel};
use crate::proto::moby::buildkit::secrets::v1::GetSecretRequest;
use crate::proto::moby::buildkit::secrets::v1::secrets_client::SecretsClient;
use std::fmt;
use tonic::Code;

/// Bytes that must not appear in logs.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Vec<u8>);

impl Secret {
    pub(super) fn new(bytes: Vec<u8>) -> Secret {
        Secret(bytes)
    }

    /// Returns the plaintext value.
    pub fn reveal(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret({} bytes)", self.0.len())
    }
}

impl Session {
    /// Returns the secret given by `--secret id=…`, or `None` if the client does not have it.
    ///
    /// # Errors
    ///
    /// Fails if the client cannot read the secret or disconnects.
    pub async fn secret(&self, id: &str) -> Result<Option<Secret>, SessionError> {
        if !self.offers("/moby.buildkit.secrets.v1.Secrets/GetSecret") {
            return Ok(None);
        }
        let mut client = SecretsClient::with_origin(self.0.channel.clone(), channel::origin());
        match client.get_secret(GetSecretRequest { id: id.to_owned() }).await {
            Ok(answer) => Ok(Some(Secret(answer.into_inner().data))),
            Err(status) if status.code() == Code::NotFound => Ok(None),
            Err(status) => Err(SessionError::from_status(&format!("get secret {id:?}"), &status)),
        }
    }
}

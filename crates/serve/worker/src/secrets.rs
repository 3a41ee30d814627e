//! Reads the secrets that a deployment needs, with the permissions of its user.

use gantry_auth::Principal;
use gantry_auth::resource::Resource;
use gantry_planner::{State, find};
use gantry_rbac::{Kind, Verb};
use serde_json::{Value, json};

/// The variable from which the worker reads registry credentials.
pub(crate) const AUTH_CONFIG: &str = "DOCKER_AUTH_CONFIG";

/// A secret cannot be used. The message never contains its content.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The secret with this name has no usable content.
    #[error("secret {0} does not exist, is empty, or is not text. Create it with `gantry secret create`")]
    Missing(String),
    /// The user lacks the permission that the message names.
    #[error("{0}")]
    Denied(String),
    /// The secret with this name is not a `config.json` with credentials.
    #[error(
        "secret {0} has no registry credentials. Expected Docker's config.json with an \"auth\" value for \
         each entry of \"auths\". Credential helpers are not supported"
    )]
    NoCredentials(String),
}

/// Returns the content of a secret that the principal may use, or `None` if `name` is empty.
///
/// # Errors
///
/// Fails if the secret is missing, is not text, or the principal may not use it.
pub fn text(state: &State, principal: &Principal, name: &str) -> Result<Option<String>, SecretError> {
    if name.is_empty() {
        return Ok(None);
    }
    let missing = || SecretError::Missing(name.to_owned());
    let secret = find::secret(state, name).map_err(|_| missing())?;
    let resource = Resource::data(Kind::Secret, secret.id.as_str(), &secret.spec);
    principal.require(&resource.operation(Verb::Use)).map_err(|error| SecretError::Denied(error.message))?;
    let text = secret.spec.content().and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
    Some(text.trim().to_owned()).filter(|text| !text.is_empty()).map(Some).ok_or_else(missing)
}

/// Like [`text`], but returns the registry credentials of a secret that holds Docker's `config.json`.
///
/// # Errors
///
/// Fails like [`text`], or if the file has no credentials.
pub fn auth_config(state: &State, principal: &Principal, name: &str) -> Result<Option<String>, SecretError> {
    let convert = |text: String| auths(&text).ok_or_else(|| SecretError::NoCredentials(name.to_owned()));
    text(state, principal, name)?.map(convert).transpose()
}

fn auths(config: &str) -> Option<String> {
    let mut auths = serde_json::from_str::<Value>(config).ok()?.get("auths")?.as_object()?.clone();
    // After `docker login` with a credential helper, the entry is empty.
    auths.retain(|_, entry| entry["auth"].as_str().is_some_and(|auth| !auth.is_empty()));
    (!auths.is_empty()).then(|| json!({"auths": auths}).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_credentials_of_a_config_file_reach_the_worker() {
        let config = r#"{"auths": {"a": {"auth": "dTpw"}, "b": {}}, "credsStore": "pass"}"#;
        assert_eq!(auths(config).unwrap(), r#"{"auths":{"a":{"auth":"dTpw"}}}"#);
        for text in ["user:password", "[]", r#"{"auths": {"b": {}}, "credsStore": "pass"}"#] {
            assert_eq!(auths(text), None, "{text}");
        }
    }
}

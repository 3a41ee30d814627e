//! The body of every refusal: `{"message": "…"}`, where Gantry adds a kind that programs can ask for.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The refusals that a client acts on. Docker has only texts for them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorKind {
    /// The container does not exist.
    NoSuchContainer,
    /// The image is not on this node; it may be pulled.
    NoSuchImage,
    /// Something else that the request names does not exist, such as a network.
    NotFound,
    /// Another container publishes the port.
    PortAllocated,
    /// The container's program does not exist (exit status 127).
    ProgramNotFound,
    /// The container's program cannot be executed (exit status 126).
    ProgramNotExecutable,
    /// The node is not a manager of a cluster.
    NotManager,
    /// The cluster has no leader that a majority follows.
    NoLeader,
    /// The token or session is wrong, has expired or was ended.
    InvalidToken,
    /// Another deployment of the application is running, or was submitted since the client read the generation.
    DeploymentConflict,
    /// A service, job or release needs the network, so a retry of its removal would not help.
    InUse,
    /// A kind of a newer daemon.
    #[serde(other)]
    Unknown,
}

/// What a refused request gets with its status code.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ErrorBody {
    /// The whole reason, for a person.
    #[serde(default)]
    pub message: String,
    /// What kind of refusal it is, if a client acts on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<ErrorKind>,
    /// The object that was refused, if the request had several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<Box<RefusedObject>>,
}

/// One object of a deployment, and why it was refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RefusedObject {
    /// Its kind.
    pub kind: ObjectKind,
    /// Its name.
    pub name: String,
    /// The message without the kind and the name.
    pub reason: String,
}

/// The kinds of objects in a deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ObjectKind {
    /// A service.
    Service,
    /// A network.
    Network,
    /// A secret.
    Secret,
    /// A config.
    Config,
    /// A kind of a newer daemon.
    #[serde(other)]
    Unknown,
}

impl ObjectKind {
    /// Its name in messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Network => "network",
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Unknown => "object",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_stands_beside_dockers_message_or_is_left_out() {
        let body = ErrorBody {
            message: "No such image: x".into(),
            kind: Some(ErrorKind::NoSuchImage),
            object: None,
        };
        let text = serde_json::to_string(&body).unwrap();
        assert_eq!(text, r#"{"message":"No such image: x","kind":"no-such-image"}"#);
        assert_eq!(serde_json::from_str::<ErrorBody>(&text).unwrap(), body);
        let plain = ErrorBody { kind: None, ..body };
        assert_eq!(serde_json::to_string(&plain).unwrap(), r#"{"message":"No such image: x"}"#);
        let newer: ErrorBody = serde_json::from_str(r#"{"message":"m","kind":"of-tomorrow"}"#).unwrap();
        assert_eq!(newer.kind, Some(ErrorKind::Unknown));
    }
}

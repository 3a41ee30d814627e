//! Error response bodies: Docker's `{"message": "…"}`, extended with a machine-readable kind.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Machine-readable codes for errors that clients need to recognize. Docker has no such codes, so its clients
/// must match the message text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorKind {
    /// The container does not exist.
    NoSuchContainer,
    /// The image does not exist on this node. The client can pull it and retry.
    NoSuchImage,
    /// An object other than a container or image, such as a network, does not exist.
    NotFound,
    /// Another container already publishes the port.
    PortAllocated,
    /// The container's executable does not exist (exit status 127).
    ProgramNotFound,
    /// The container's command cannot be executed (exit status 126).
    ProgramNotExecutable,
    /// The node is not a manager of a cluster.
    NotManager,
    /// The cluster has no leader with a quorum.
    NoLeader,
    /// The token or session is invalid, expired or revoked.
    InvalidToken,
    /// The password is right, but the login also needs a one-time code.
    CodeRequired,
    /// The deployment conflicts with another deployment of the same application. Either the other deployment
    /// is still running, or it was submitted after this client read the application's state. A removal of
    /// data that the deployment needs is such a conflict too, unless it waits for a node that is down.
    DeploymentConflict,
    /// The deployment would give a mount point empty or older data. It is accepted with `Confirmed`.
    ConfirmationRequired,
    /// An unrecognized kind sent by a newer daemon.
    #[serde(other)]
    Unknown,
}

/// The body of an error response.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ErrorBody {
    /// Human-readable error message.
    #[serde(default)]
    pub message: String,
    /// Machine-readable code, for errors that clients handle specially.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<ErrorKind>,
    /// The object that was rejected. Set only if the request contained several objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<Box<RefusedObject>>,
}

/// A rejected object in a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RefusedObject {
    /// Object type.
    pub kind: ObjectKind,
    /// Object name.
    pub name: String,
    /// Error message, without the object's type and name.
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
    /// An unrecognized kind sent by a newer daemon.
    #[serde(other)]
    Unknown,
}

impl ObjectKind {
    /// Returns the kind's name for use in messages.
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

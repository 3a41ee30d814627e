//! Conversion between cluster errors and gRPC statuses. The status details carry the full error and an
//! optional redirect to the leader.

use crate::config::RemoteManager;
use crate::error::{Error, ErrorKind};
use crate::identity::Subject;
use crate::rpc::listen::Caller;
use gantry_model::node::NodeRole;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tonic::{Code, Request, Status};

/// tonic's generic message for transport failures.
const TRANSPORT_ERROR: &str = "transport error";

/// Wire format of an error in the status details.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct WireError {
    error: Error,
    leader: Option<RemoteManager>,
}

/// Converts an error to a gRPC status.
pub fn status(error: Error) -> Status {
    refusal(error, None)
}

/// Converts an error to a gRPC status that redirects the caller to `leader`, if given.
pub fn refusal(error: Error, leader: Option<RemoteManager>) -> Status {
    let code = match error.kind {
        ErrorKind::NotFound => Code::NotFound,
        ErrorKind::InvalidArgument => Code::InvalidArgument,
        ErrorKind::AlreadyExists => Code::AlreadyExists,
        ErrorKind::FailedPrecondition | ErrorKind::AlreadyInSwarm | ErrorKind::NotInSwarm => {
            Code::FailedPrecondition
        }
        ErrorKind::OutOfSequence => Code::Aborted,
        ErrorKind::Unavailable | ErrorKind::NotManager => Code::Unavailable,
        ErrorKind::PermissionDenied => Code::PermissionDenied,
        ErrorKind::Unsupported => Code::Unimplemented,
        ErrorKind::Internal => Code::Internal,
    };
    let message = error.message.clone();
    let details = serde_json::to_vec(&WireError { error, leader }).unwrap_or_default();
    Status::with_details(code, message, details.into())
}

/// Converts a gRPC status to a cluster error. If the status redirects the caller to the leader, also returns
/// the leader. A transport failure becomes an `Unavailable` error.
pub fn error_of(status: &Status) -> (Error, Option<RemoteManager>) {
    if let Ok(wire) = crate::json::from_slice::<WireError>(status.details()) {
        return (wire.error, wire.leader);
    }
    let error = match status.code() {
        Code::PermissionDenied | Code::Unauthenticated => Error::denied(status.message()),
        Code::InvalidArgument | Code::OutOfRange => Error::invalid(status.message()),
        Code::Unimplemented if status.message().is_empty() => {
            Error::unsupported("the remote node's Gantry release is too old for this request")
        }
        Code::Unimplemented => Error::unsupported(status.message()),
        _ => Error::unavailable(cause_of(status)),
    };
    (error, None)
}

/// Formats the cause of a failed RPC without tonic's type names.
pub fn cause_of(status: &Status) -> String {
    let mut causes: Vec<String> = Vec::new();
    let mut next = std::error::Error::source(status);
    while let Some(cause) = next {
        let text = cause.to_string();
        // Skip the generic outer message and causes that an outer layer already includes.
        if text != TRANSPORT_ERROR && !causes.iter().any(|known| known.contains(&text)) {
            causes.push(text);
        }
        next = cause.source();
    }
    match (causes.is_empty(), status.message()) {
        (false, _) => causes.join(": "),
        (true, "") => status.code().to_string(),
        (true, message) => message.to_owned(),
    }
}

/// Returns whether `status` is a transport failure rather than an error from the peer.
pub fn is_transport(status: &Status) -> bool {
    status.details().is_empty()
        && matches!(
            status.code(),
            Code::Unavailable | Code::Unknown | Code::Cancelled | Code::DeadlineExceeded | Code::Internal
        )
}

/// Returns whether the RPC was never sent because connecting failed.
pub fn never_connected(status: &Status) -> bool {
    let mut cause: Option<&(dyn std::error::Error + 'static)> = std::error::Error::source(status);
    while let Some(inner) = cause {
        if inner.is::<tonic::ConnectError>() {
            return true;
        }
        cause = inner.source();
    }
    false
}

/// Returns the caller's identity, rejecting callers without a certificate.
pub fn subject<T>(request: &Request<T>) -> Result<Subject, Status> {
    let caller = request.extensions().get::<Caller>();
    if caller.is_some_and(|caller| caller.is_expired) {
        return Err(status(Error::unavailable("this node's certificate has expired and is being renewed")));
    }
    caller.and_then(|caller| caller.subject.clone()).ok_or_else(|| {
        status(Error::denied("Permission denied: this request requires a swarm node certificate"))
    })
}

/// Returns the caller's identity, rejecting callers without a manager certificate.
pub fn manager<T>(request: &Request<T>) -> Result<Subject, Status> {
    let subject = subject(request)?;
    if subject.role == NodeRole::Manager {
        Ok(subject)
    } else {
        Err(status(Error::denied(format!("Permission denied: node {} is not a manager", subject.node_id))))
    }
}

/// Parses JSON from another node.
pub fn parse<T: DeserializeOwned>(bytes: &[u8], what: &str) -> Result<T, Status> {
    crate::json::from_slice(bytes)
        .map_err(|e| status(Error::invalid(format!("failed to decode {what}: {e}"))))
}

/// Serializes a JSON payload for another node.
pub fn json<T: Serialize>(value: &T, what: &str) -> Result<Vec<u8>, Status> {
    serde_json::to_vec(value).map_err(|e| status(Error::internal(format!("failed to encode {what}: {e}"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_call_says_why_without_the_names_of_types() {
        let refused =
            std::io::Error::new(std::io::ErrorKind::ConnectionRefused, "connect to 10.0.0.1:2377: refused");
        let mut status = Status::unknown(TRANSPORT_ERROR);
        status.set_source(std::sync::Arc::new(refused));
        assert_eq!(error_of(&status).0.message, "connect to 10.0.0.1:2377: refused");
        assert_eq!(error_of(&Status::deadline_exceeded("too late")).0.message, "too late");
    }

    #[test]
    fn a_missing_leader_is_recognized_on_the_other_node() {
        assert!(error_of(&status(Error::no_leader())).0.is_no_leader);
        assert!(!error_of(&status(Error::locked())).0.is_no_leader);
    }
}

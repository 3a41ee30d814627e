//! The introduction: a manager that leads a client to a node's API first says who that client is. The node decides itself.

use crate::Authorizer;
use crate::Principal;
use gantry_http_server::ApiError;
use gantry_http_server::peer::ForwardedIdentity;
use gantry_rbac::Identity;
use tokio::net::UnixStream;

/// Says for whom a new connection to a node's API is. Without users and sockets nothing is said, and all are root.
pub async fn forward_identity(
    authorizer: &Authorizer,
    principal: &Principal,
    stream: &mut UnixStream,
) -> Result<(), ApiError> {
    if principal.identity == Identity::Root && principal.policy.entries().is_empty() {
        return Ok(());
    }
    let (identity, by) = (principal.identity.clone(), principal.by.to_string());
    let introduction = ForwardedIdentity {
        identity,
        by,
        source: principal.audit_event.source,
        node: authorizer.node.name.clone(),
    };
    introduction
        .write(stream)
        .await
        .map_err(|error| ApiError::unavailable(format!("tell the node who asks: {error}")))
}

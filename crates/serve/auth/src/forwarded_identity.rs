//! Identity forwarding. When a manager proxies a client's connection to another node, the manager first sends
//! the client's identity. The receiving node uses that identity to authorize the client's requests.

use crate::Authorizer;
use crate::Principal;
use gantry_http_server::ApiError;
use gantry_http_server::peer::ForwardedIdentity;
use gantry_rbac::Identity;
use tokio::net::UnixStream;

/// Sends the principal's identity at the start of a new connection to a node's API. If the RBAC policy is
/// empty, sends nothing, because every client is then treated as root.
///
/// # Errors
///
/// Returns 503 if writing to the stream fails.
pub async fn forward_identity(
    authorizer: &Authorizer,
    principal: &Principal,
    stream: &mut UnixStream,
) -> Result<(), ApiError> {
    if principal.identity == Identity::Root
        && principal.confinement.is_none()
        && principal.policy.entries().is_empty()
    {
        return Ok(());
    }
    let (identity, by) = (principal.identity.clone(), principal.by.to_string());
    let introduction = ForwardedIdentity {
        identity,
        by,
        confinement: principal.confinement.as_deref().cloned(),
        source: principal.audit_event.source,
        node: authorizer.node.name.clone(),
    };
    introduction.write(stream).await.map_err(|error| {
        ApiError::unavailable(format!("failed to forward the client's identity to the node: {error}"))
    })
}

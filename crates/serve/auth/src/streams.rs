//! Closes long-lived responses, such as logs and terminals, when their client loses permission, and limits
//! how many connections a client has.

use crate::Principal;
use crate::audit_event::AllowedOperation;
use gantry_http_server::abortable::{AbortHandle, WeakAbortHandle};
use gantry_rbac::team::LimitExceeded;
use gantry_rbac::{Identity, Limit, Permissions, Policy};
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::sync::Arc;

/// The open streaming responses of all non-root clients. While no users exist, these clients have full
/// access. Their streams are tracked anyway, so that they can be closed when the first user is created.
#[derive(Default)]
pub struct Streams(Mutex<Vec<Stream>>);

struct Stream {
    abort_handle: WeakAbortHandle,
    identity: Identity,
    allowed: Vec<AllowedOperation>,
}

impl Streams {
    fn all(&self) -> MutexGuard<'_, Vec<Stream>> {
        self.0.lock()
    }

    /// Tracks a connection until it closes or starts another request.
    pub fn watch(&self, abort_handle: &AbortHandle, principal: &Principal) {
        let mut all = self.all();
        // Prune closed streams here too, because `check` does not run periodically while the policy is empty.
        if all.len() == all.capacity() {
            all.retain(|stream| stream.abort_handle.upgrade().is_some());
        }
        all.push(Stream {
            abort_handle: abort_handle.for_this_request(),
            identity: principal.identity.clone(),
            allowed: principal.audit_event.allowed(),
        });
    }

    /// Aborts the streams that the policy no longer allows.
    pub fn check(&self, policy: Option<&Policy>, now: Timestamp) {
        self.all().retain(|stream| {
            let Some(abort_handle) = stream.abort_handle.upgrade() else { return false };
            let allows =
                |rights: Permissions| stream.allowed.iter().all(|one| rights.allow(&one.operation()));
            let goes_on = match &stream.identity {
                Identity::Root => policy.is_none_or(|policy| !policy.has_users()),
                identity => {
                    policy.and_then(|policy| policy.permissions(identity, now).ok()).is_some_and(allows)
                }
            };
            if !goes_on {
                abort_handle.abort();
            }
            goes_on
        });
    }
}

/// Counts the open connections of each restricted user, and of each socket that root has created. Every
/// connection holds a clone of its client's counter.
#[derive(Default)]
pub struct Connections(Mutex<HashMap<String, Arc<()>>>);

impl Connections {
    /// Counts a connection at its first request.
    ///
    /// # Errors
    ///
    /// Fails if the client has as many connections as the team of its first grant allows.
    pub fn admit(&self, connection: &AbortHandle, principal: &Principal) -> Result<(), LimitExceeded> {
        if principal.is_unlimited() || connection.counter().get().is_some() {
            return Ok(());
        }
        let name = principal.permissions.user.as_deref().map_or_else(|| principal.name(), str::to_owned);
        let noun = format!("API connections of {name} on this node");
        let limits = principal.policy.limits(principal.permissions.first_team());
        let mut all = self.0.lock();
        let counter = all.entry(name).or_default();
        // The clone in the map stands for the new connection.
        limits.check(Limit::Connections, &noun, || Arc::strong_count(counter) as u64)?;
        connection.counter().get_or_init(|| Arc::clone(counter));
        Ok(())
    }
}

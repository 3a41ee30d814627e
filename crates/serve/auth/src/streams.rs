//! Closes long-lived responses, such as logs and terminals, when their client loses permission.

use crate::Principal;
use crate::audit_event::AllowedOperation;
use gantry_http_server::abortable::{AbortHandle, WeakAbortHandle};
use gantry_rbac::{Identity, Permissions, Policy};
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};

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

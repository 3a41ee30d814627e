//! Streams: answers that go on, such as logs and terminals. Their connection is cut when their client loses the right to them.

use super::Actor;
use super::visit::Allowed;
use crate::server::cord::{Cord, WeakCord};
use gantry_rights::{Identity, Policy, Rights};
use jiff::Timestamp;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The streams of all clients but root. Who is root only because there are no users loses them with the first one.
#[derive(Default)]
pub struct Streams(Mutex<Vec<Stream>>);

struct Stream {
    cord: WeakCord,
    identity: Identity,
    allowed: Vec<Allowed>,
}

impl Streams {
    fn all(&self) -> MutexGuard<'_, Vec<Stream>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Watches a connection until it ends, or has another request.
    pub fn watch(&self, cord: &Cord, actor: &Actor) {
        let mut all = self.all();
        // Nothing is checked while the cluster has no rules.
        if all.len() == all.capacity() {
            all.retain(|stream| stream.cord.upgrade().is_some());
        }
        all.push(Stream {
            cord: cord.for_this_request(),
            identity: actor.identity.clone(),
            allowed: actor.visit.allowed(),
        });
    }

    /// Cuts the streams that the rules do not allow any more.
    pub fn check(&self, policy: Option<&Policy>, now: Timestamp) {
        self.all().retain(|stream| {
            let Some(cord) = stream.cord.upgrade() else { return false };
            let allows = |rights: Rights| stream.allowed.iter().all(|one| rights.allow(&one.act()));
            let goes_on = match &stream.identity {
                Identity::Root => policy.is_none_or(|policy| !policy.has_users()),
                identity => policy.and_then(|policy| policy.rights(identity, now).ok()).is_some_and(allows),
            };
            if !goes_on {
                cord.cut();
            }
            goes_on
        });
    }
}

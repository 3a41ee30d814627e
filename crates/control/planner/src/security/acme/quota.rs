//! The `certificates` quota, which keeps one owner from using up the CA's rate limits.
//!
//! A hostname counts for a fixed period, even after its route is removed. A limit on the current number of
//! hostnames would allow unlimited orders to an owner who keeps renaming them.

use crate::state::State;
use gantry_resources::certificate::Certificate;
use jiff::{SignedDuration, Timestamp};
use std::collections::BTreeMap;

/// How long a hostname counts. This is the period of Let's Encrypt's limit on new certificates.
const PERIOD: SignedDuration = SignedDuration::from_hours(7 * 24);

/// The hostnames that count against a quota.
pub(super) struct Ledger<'s> {
    state: &'s State,
    now: Timestamp,
    /// The owner and time of admission, by hostname.
    admitted: BTreeMap<&'s str, (&'s str, Timestamp)>,
    /// The number of admitted hostnames, by owner.
    used: BTreeMap<&'s str, u64>,
}

impl<'s> Ledger<'s> {
    pub fn new(state: &'s State, now: Timestamp) -> Self {
        let mut ledger = Self { state, now, admitted: BTreeMap::new(), used: BTreeMap::new() };
        for resource in state.resources().all::<Certificate>() {
            if let Some(at) = resource.status.admitted_at.filter(|at| now.duration_since(*at) < PERIOD) {
                ledger.add(&resource.metadata.name, &resource.status.quota_owner, at);
            }
        }
        ledger
    }

    fn add(&mut self, host: &'s str, owner: &'s str, at: Timestamp) {
        self.admitted.insert(host, (owner, at));
        *self.used.entry(owner).or_default() += 1;
    }

    /// Returns whether `host` counts against a quota.
    pub fn counts(&self, host: &str) -> bool {
        self.admitted.contains_key(host)
    }

    /// Returns the `quota_owner` and `admitted_at` of a hostname's status. `applicant` is the hostname's
    /// owner if it needs its first certificate.
    pub fn admit(&mut self, host: &'s str, applicant: Option<&'s str>) -> (String, Option<Timestamp>) {
        if let Some((owner, at)) = self.admitted.get(host) {
            return ((*owner).to_owned(), Some(*at));
        }
        let limit = applicant.and_then(|owner| self.state.indexes.accounts.quota(owner).certificates);
        let Some((owner, limit)) = applicant.zip(limit) else { return (String::new(), None) };
        let has_room = self.used.get(owner).copied().unwrap_or(0) < limit;
        if has_room {
            self.add(host, owner, self.now);
        }
        (owner.to_owned(), has_room.then_some(self.now))
    }
}

//! Decides which ACME certificates to order and when.
//!
//! The backoff after a failed order is stored in the status of the hostname's [`Certificate`], so it survives
//! leader changes.

use crate::change::Change;
use crate::ids::Ids;
use crate::object::ObjectRef;
use crate::state::State;
use gantry_resources::certificate::Certificate;
use gantry_resources::{Metadata, RawResource, Resource};
use jiff::Timestamp;
use std::collections::BTreeSet;

/// A certificate stored in the cluster.
#[derive(Debug)]
pub struct StoredCertificate {
    /// Name of the secret that holds the certificate.
    pub secret: String,
    /// Hostnames covered by the certificate. A `*.` prefix matches one DNS label.
    pub names: Vec<String>,
    /// Expiry time, in Unix seconds.
    pub until: i64,
    /// Renewal time, in Unix seconds. `None` for user-provided certificates, which are not renewed
    /// automatically.
    pub renewed: Option<i64>,
}

impl StoredCertificate {
    /// Returns whether the certificate is valid for `host`.
    pub fn covers(&self, host: &str) -> bool {
        let is_below =
            |domain| host.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain));
        self.names
            .iter()
            .any(|name| name.eq_ignore_ascii_case(host) || name.strip_prefix("*.").is_some_and(is_below))
    }

    /// Returns whether the certificate was issued through ACME.
    fn is_ordered(&self) -> bool {
        self.renewed.is_some()
    }

    /// Returns whether the certificate needs replacing at `now`, in Unix seconds.
    fn is_due(&self, now: i64) -> bool {
        self.renewed.unwrap_or(self.until) <= now
    }
}

/// A certificate order that is due.
#[derive(Debug, PartialEq, Eq)]
pub struct PlaceOrder {
    /// Hostname to order the certificate for.
    pub host: String,
    /// Number of consecutive failed orders for the hostname.
    pub failures: u32,
}

/// Updates the [`Certificate`] resources to match the hostnames in `hosts` and the existing certificates in
/// `stored`. Returns the store changes and the ACME orders to place now.
pub fn decide(
    state: &State,
    hosts: &[String],
    stored: &[StoredCertificate],
    server: &str,
    ids: &mut Ids,
    now: Timestamp,
) -> (Vec<Change>, Vec<PlaceOrder>) {
    let (mut changes, mut due, mut managed) = (Vec::new(), Vec::new(), BTreeSet::new());
    for host in hosts {
        let covering = || stored.iter().filter(|certificate| certificate.covers(host));
        let current = || covering().filter(|certificate| !certificate.is_due(now.as_second()));
        if current().any(|certificate| !certificate.is_ordered()) {
            continue;
        }
        managed.insert(host.as_str());
        let old = state.resources().get::<Certificate>(host).filter(|old| old.spec.server == server);
        let is_valid = current().next().is_some();
        let mut status = old.filter(|_| !is_valid).map(|old| old.status.clone()).unwrap_or_default();
        let newest = covering().max_by_key(|certificate| certificate.until);
        status.secret = newest.map(|certificate| certificate.secret.clone()).unwrap_or_default();
        status.not_after = newest.and_then(|certificate| Timestamp::from_second(certificate.until).ok());
        if !is_valid && status.retry_at.is_none_or(|at| at <= now) {
            due.push(PlaceOrder { host: host.clone(), failures: status.failures });
        }
        if old.is_none_or(|old| *old.status != status) {
            let mut new =
                RawResource::new(Certificate::KIND, host, &Certificate { server: server.to_owned() });
            new.metadata = state.resources().raw(&new.key()).map_or_else(
                || Metadata { id: ids.resource(), ..new.metadata.clone() },
                |old| old.metadata.clone(),
            );
            changes.push(Change::write(new.with_status(&status)));
        }
    }
    let unwanted = state
        .resources()
        .of_kind(Certificate::KIND)
        .iter()
        .filter(|old| !managed.contains(&*old.raw.metadata.name));
    changes.extend(unwanted.map(|old| Change::delete(ObjectRef::Resource(old.raw.key()))));
    (changes, due)
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::SignedDuration;

    const SERVER: &str = "https://acme.test";

    /// Runs `decide` as a new leader would and applies the changes. Returns the failure count of each due
    /// order.
    fn step(state: &mut State, hosts: &[&str], server: &str, now: Timestamp) -> Vec<u32> {
        let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let (changes, due) = decide(state, &hosts, &[], server, &mut Ids::new([1; 32]), now);
        state.apply(state.index() + 1, now, &changes).unwrap();
        due.iter().map(|order| order.failures).collect()
    }

    #[test]
    fn a_new_leader_keeps_to_the_backoff_until_the_server_changes() {
        let (mut state, now) = (State::default(), Timestamp::UNIX_EPOCH);
        assert_eq!(step(&mut state, &["a.test"], SERVER, now), [0]);
        let certificate = state.resources().get::<Certificate>("a.test").unwrap();
        let mut status = certificate.status.clone();
        status.record_failure("refused".into(), now);
        let failed = Change::write(certificate.raw.with_status(&status));
        state.apply(state.index() + 1, now, &[failed]).unwrap();

        assert_eq!(step(&mut state, &["a.test"], SERVER, now + SignedDuration::from_secs(59)), [0; 0]);
        assert_eq!(step(&mut state, &["a.test"], SERVER, now + SignedDuration::from_secs(60)), [1]);
        assert_eq!(step(&mut state, &["a.test"], "https://other.test", now), [0]);
        step(&mut state, &[], SERVER, now);
        assert!(state.resources().of_kind(Certificate::KIND).is_empty());
    }
}

//! Decides which ACME certificates to order and when, and explains why a hostname has none.
//!
//! The backoff after a failed order is stored in the status of the hostname's [`Certificate`], so it survives
//! leader changes.

mod problem;
mod quota;

pub use problem::{Problem, problem};

use crate::change::Change;
use crate::ids::Ids;
use crate::object::ObjectRef;
use crate::state::State;
use gantry_resources::certificate::{Certificate, CertificateStatus, ChallengeRecord};
use gantry_resources::{Metadata, RawResource, Resource};
use jiff::{SignedDuration, Timestamp};
use problem::obstacle;
use quota::Ledger;
use std::collections::{BTreeMap, BTreeSet};

/// How long the removal of a DNS-01 challenge record is retried.
const CLEANUP_PERIOD: SignedDuration = SignedDuration::from_hours(24);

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
    /// Directory URL of the ACME server that issued the certificate. `None` for user-provided certificates.
    pub server: Option<String>,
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

    /// Returns whether the certificate was issued by an ACME server other than the cluster's.
    fn is_from_other_server(&self, settings: &Certificate) -> bool {
        !settings.server.is_empty() && self.server.as_ref().is_some_and(|server| *server != settings.server)
    }

    /// Returns whether the certificate has reached its renewal time or, if it has none, has expired.
    fn is_old(&self, now: Timestamp) -> bool {
        self.renewed.unwrap_or(self.until) <= now.as_second()
    }

    /// Returns whether the leader should replace the certificate at `now`.
    fn is_due(&self, settings: &Certificate, now: Timestamp) -> bool {
        self.is_from_other_server(settings) || self.is_old(now)
    }
}

/// Returns the certificates among which the reverse proxy chooses for `host`. It uses a wildcard certificate
/// only if no certificate has the exact name.
fn candidates<'s>(stored: &'s [StoredCertificate], host: &str) -> Vec<&'s StoredCertificate> {
    let (exact, wildcards): (Vec<_>, Vec<_>) = stored
        .iter()
        .filter(|certificate| certificate.covers(host))
        .partition(|certificate| certificate.names.iter().any(|name| name.eq_ignore_ascii_case(host)));
    if exact.is_empty() { wildcards } else { exact }
}

/// Returns the certificate that the reverse proxy serves for `host`.
pub fn served<'s>(stored: &'s [StoredCertificate], host: &str) -> Option<&'s StoredCertificate> {
    candidates(stored, host).into_iter().max_by_key(|certificate| certificate.until)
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
/// `stored`. `hosts` maps each hostname to its service's owner, which may be empty. `settings` are the
/// leader's. Returns the store changes and the ACME orders to place now.
///
/// Orders for wildcards come first, because they may make other orders unnecessary.
pub fn decide(
    state: &State,
    hosts: &BTreeMap<String, String>,
    stored: &[StoredCertificate],
    settings: &Certificate,
    ids: &mut Ids,
    now: Timestamp,
) -> (Vec<Change>, Vec<PlaceOrder>) {
    let (mut changes, mut due, mut managed) = (Vec::new(), Vec::new(), BTreeSet::new());
    let records_to_remove = |host: &str| -> Vec<ChallengeRecord> {
        let resource = state.resources().get::<Certificate>(host);
        let records = resource.into_iter().flat_map(|old| &old.status.challenge_records);
        records.filter(|record| now.duration_since(record.created_at) < CLEANUP_PERIOD).cloned().collect()
    };
    let mut ledger = Ledger::new(state, now);
    for (host, owner) in hosts {
        let candidates = candidates(stored, host);
        let current = || candidates.iter().filter(|certificate| !certificate.is_due(settings, now));
        let (obstacle, newest) = (obstacle(host, settings), served(stored, host));
        let is_ineligible = obstacle.as_ref().is_some_and(Problem::is_caused_by_name)
            && !newest.is_some_and(StoredCertificate::is_ordered);
        if is_ineligible || current().any(|certificate| !certificate.is_ordered()) {
            continue;
        }
        managed.insert(host.as_str());
        let old = state.resources().get::<Certificate>(host).filter(|old| old.spec == settings);
        let is_valid = current().next().is_some();
        let needs_order = !is_valid && obstacle.is_none();
        let is_new = needs_order && !newest.is_some_and(StoredCertificate::is_ordered);
        let (quota_owner, admitted_at) = ledger.admit(host, is_new.then_some(owner.as_str()));
        let status = CertificateStatus {
            quota_owner,
            admitted_at,
            secret: newest.map(|certificate| certificate.secret.clone()).unwrap_or_default(),
            not_after: newest.and_then(|certificate| Timestamp::from_second(certificate.until).ok()),
            challenge_records: records_to_remove(host),
            ..old.filter(|_| !is_valid).map(|old| old.status.clone()).unwrap_or_default()
        };
        if needs_order && !status.waits_for_quota() && status.retry_at.is_none_or(|at| at <= now) {
            due.push(PlaceOrder { host: host.clone(), failures: status.failures });
        }
        if old.is_none_or(|old| *old.status != status) {
            let mut new = RawResource::new(Certificate::KIND, host, settings);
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
        .filter(|old| !managed.contains(&*old.raw.metadata.name))
        .filter(|old| !ledger.counts(&old.raw.metadata.name))
        .filter(|old| records_to_remove(&old.raw.metadata.name).is_empty());
    changes.extend(unwanted.map(|old| Change::delete(ObjectRef::Resource(old.raw.key()))));
    // A restored cluster may be a drill, to which the hostnames do not lead.
    due.retain(|_| !state.is_recovering());
    due.sort_by_key(|order| !order.host.starts_with('*'));
    (changes, due)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVER: &str = "https://acme.test";

    /// Runs `decide` as a new leader would and applies the changes. Returns the failure count of each due
    /// order.
    fn step(state: &mut State, hosts: &[&str], server: &str, now: Timestamp) -> Vec<u32> {
        let hosts = hosts.iter().map(|host| ((*host).to_owned(), String::new())).collect();
        let settings = Certificate { server: server.to_owned(), has_dns_provider: false };
        let (changes, due) = decide(state, &hosts, &[], &settings, &mut Ids::new([1; 32]), now);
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

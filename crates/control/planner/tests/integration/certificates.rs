//! Every hostname gets a certificate order or a reason.

use crate::world::World;
use gantry_planner::acme::{Problem, StoredCertificate, decide, problem};
use gantry_planner::{Change, Ids, State};
use gantry_resources::certificate::{Certificate, CertificateStatus, ChallengeRecord};
use gantry_resources::recovery::{self, DisasterRecovery};
use gantry_resources::{RawResource, Resource};
use jiff::{SignedDuration, Timestamp};

const NOW: Timestamp = Timestamp::UNIX_EPOCH;
const PUBLIC: &str = "https://acme-v02.api.letsencrypt.org/directory";
const PRIVATE: &str = "https://ca.internal/directory";

#[derive(Default)]
struct Leader {
    state: State,
    stored: Vec<StoredCertificate>,
    settings: Certificate,
    now: Timestamp,
    /// The owner of the hostnames that are passed to `plan`.
    owner: String,
}

impl Leader {
    fn new(server: &str, has_dns_provider: bool) -> Self {
        Self { settings: Certificate { server: server.into(), has_dns_provider }, ..Self::default() }
    }

    fn store(&mut self, name: &str, server: Option<&str>, renewal: i64) {
        self.stored.push(StoredCertificate {
            secret: name.into(),
            names: vec![name.into()],
            until: renewal + 100,
            renewed: server.map(|_| renewal),
            server: server.map(str::to_owned),
        });
    }

    /// Plans once, and returns the hostnames to order.
    fn plan(&mut self, hosts: &[&str]) -> Vec<String> {
        let hosts = hosts.iter().map(|host| ((*host).to_owned(), self.owner.clone())).collect();
        let mut ids = Ids::new([1; 32]);
        let (changes, due) = decide(&self.state, &hosts, &self.stored, &self.settings, &mut ids, self.now);
        self.state.apply(self.state.index() + 1, NOW, &changes).unwrap();
        due.into_iter().map(|order| order.host).collect()
    }

    fn update(&mut self, host: &str, change: impl FnOnce(&mut CertificateStatus)) {
        let resource = self.state.resources().get::<Certificate>(host).unwrap();
        let mut status = resource.status.clone();
        change(&mut status);
        let write = Change::write(resource.raw.with_status(&status));
        self.state.apply(self.state.index() + 1, NOW, &[write]).unwrap();
    }

    fn problem(&self, host: &str) -> Option<Problem> {
        problem(&self.state, &self.stored, host, self.now)
    }
}

#[test]
fn a_host_is_ordered_exactly_if_it_is_reported_as_pending() {
    for (host, server, has_dns_provider, expected) in [
        ("shop.org", PUBLIC, false, Problem::Pending),
        ("shop.org", "", false, Problem::NotConfigured),
        ("*.shop.org", PUBLIC, false, Problem::NoDnsProvider),
        ("*.shop.org", PUBLIC, true, Problem::Pending),
        ("*", PUBLIC, true, Problem::Pattern),
        ("shop.internal", PUBLIC, false, Problem::NotPublic),
        ("shop.internal", PRIVATE, false, Problem::Pending),
        ("counterexample.org", PUBLIC, false, Problem::Pending),
        ("shop", PRIVATE, false, Problem::Local),
        ("shop.localhost", PRIVATE, false, Problem::Local),
        ("192.0.2.1", PRIVATE, false, Problem::Local),
        ("my_shop.org", PUBLIC, true, Problem::InvalidName),
        ("a b.shop.org", PUBLIC, true, Problem::InvalidName),
    ] {
        let mut leader = Leader::new(server, has_dns_provider);
        assert_eq!(leader.plan(&[host]) == [host], expected == Problem::Pending, "{host} {server}");
        assert_eq!(leader.problem(host), Some(expected), "{host} {server}");
        leader.store(host, None, 100);
        assert_eq!((leader.problem(host), leader.plan(&[host]).len()), (None, 0), "{host} {server}");
    }
}

#[test]
fn a_certificate_from_another_server_is_replaced() {
    let mut leader = Leader::new(PUBLIC, false);
    leader.store("shop.org", Some(PRIVATE), 100);
    assert_eq!(leader.plan(&["shop.org"]), ["shop.org"]);
    assert_eq!(leader.problem("shop.org"), Some(Problem::Pending));
    leader.update("shop.org", |status| status.record_failure("refused".into(), NOW));
    assert_eq!(leader.problem("shop.org"), Some(Problem::Failed("refused".into())));
    leader.store("shop.org", Some(PUBLIC), 200);
    assert_eq!((leader.plan(&["shop.org"]).len(), leader.problem("shop.org")), (0, None));
}

#[test]
fn a_restored_cluster_orders_nothing_until_its_recovery_is_confirmed() {
    let mut leader = Leader::new(PUBLIC, false);
    let recovery = RawResource::new(DisasterRecovery::KIND, recovery::NAME, &DisasterRecovery::default());
    leader.state.apply(leader.state.index() + 1, NOW, &[Change::write(recovery)]).unwrap();
    assert!(leader.plan(&["shop.org"]).is_empty());
    assert_eq!(leader.problem("shop.org"), Some(Problem::Recovering));
}

#[test]
fn a_quota_limits_the_new_hostnames_of_a_week_but_no_renewals() {
    let mut leader =
        Leader { state: World::new(0).state, owner: "shop".into(), ..Leader::new(PUBLIC, false) };
    let quota = RawResource::new("quota", "shop", &serde_json::json!({"certificates": "2"}));
    leader.state.apply(leader.state.index() + 1, NOW, &[Change::write(quota)]).unwrap();
    leader.store("old.org", Some(PUBLIC), -1);
    for _ in 0..2 {
        assert_eq!(leader.plan(&["a.org", "b.org", "c.org", "old.org"]), ["a.org", "b.org", "old.org"]);
    }
    assert_eq!(leader.problem("c.org"), Some(Problem::QuotaExceeded("shop".into())));

    // Removing a hostname neither frees the quota nor resets the backoff.
    leader.update("a.org", |status| status.record_failure("refused".into(), NOW));
    leader.plan(&[]);
    assert!(leader.plan(&["a.org", "c.org"]).is_empty());
    leader.owner = "blog".into();
    assert_eq!(leader.plan(&["blog.org"]), ["blog.org"]);

    leader.owner = "shop".into();
    leader.now += SignedDuration::from_hours(7 * 24);
    assert_eq!(leader.plan(&["c.org"]), ["c.org"]);
    assert_eq!(leader.state.resources().all::<Certificate>().count(), 1);
}

#[test]
fn a_leader_without_acme_is_reported_before_a_certificate_expires() {
    let mut leader = Leader::new("", false);
    leader.store("shop.org", Some(PUBLIC), 100);
    assert!(leader.plan(&["shop.org"]).is_empty());
    assert_eq!(leader.problem("shop.org"), Some(Problem::NotConfigured));
}

#[test]
fn a_wildcard_covers_a_host_unless_the_proxy_serves_another_certificate() {
    let (mut leader, hosts) = (Leader::new(PUBLIC, true), ["a.shop.org", "*.shop.org"]);
    assert_eq!(leader.plan(&hosts)[0], "*.shop.org");
    leader.store("*.shop.org", Some(PUBLIC), 100);
    assert!(leader.plan(&hosts).is_empty());
    leader.store("a.shop.org", Some(PUBLIC), -1);
    assert_eq!(leader.plan(&hosts), ["a.shop.org"]);
}

#[test]
fn a_challenge_record_is_remembered_for_a_day_whatever_else_changes() {
    let mut leader = Leader::new(PUBLIC, true);
    leader.plan(&["shop.org"]);
    let record =
        ChallengeRecord { name: "_acme-challenge.shop.org.".into(), value: "v".into(), created_at: NOW };
    leader.update("shop.org", |status| status.challenge_records.push(record.clone()));
    leader.settings = Certificate::default();
    leader.plan(&["shop.org"]);
    leader.plan(&[]);
    assert_eq!(
        leader.state.resources().get::<Certificate>("shop.org").unwrap().status.challenge_records,
        [record]
    );
    leader.now += SignedDuration::from_hours(24);
    leader.plan(&[]);
    assert!(leader.state.resources().get::<Certificate>("shop.org").is_none());
}

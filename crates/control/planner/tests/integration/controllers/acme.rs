//! Simulates ACME successes and failures, certificate aging and hostname changes. An order must be placed
//! exactly when a hostname has no current certificate and its backoff has elapsed, across leader changes.

use super::{Cluster, Scenario};
use gantry_planner::Change;
use gantry_planner::acme::{PlaceOrder, StoredCertificate, decide};
use gantry_resources::certificate::Certificate;
use std::collections::BTreeMap;

const SERVER: &str = "https://ca.test";
const HOSTS: [&str; 3] = ["a.test", "b.test", "c.test"];
/// A user's wildcard certificate covers this host.
const OWN_HOST: &str = "www.own.test";
/// How long after its order a certificate is renewed, in seconds.
const RENEW_AFTER: i64 = 60;

/// The ACME server's order history for a hostname. Times are Unix seconds.
#[derive(Default)]
struct History {
    failures: u32,
    retry_at: i64,
}

pub struct Acme {
    /// The hosts that services want, except [`OWN_HOST`].
    hosts: BTreeMap<&'static str, History>,
    stored: Vec<StoredCertificate>,
    /// Hostname of the order in progress, which is lost on a leader change.
    ordering: Option<String>,
}

impl Acme {
    pub fn new() -> Self {
        let own = StoredCertificate {
            secret: "own".into(),
            names: vec!["*.own.test".into()],
            until: 4_000_000_000,
            renewed: None,
            server: None,
        };
        Self { hosts: HOSTS.map(|host| (host, History::default())).into(), stored: vec![own], ordering: None }
    }

    fn finish_order(&mut self, cluster: &mut Cluster, host: String) {
        let now = cluster.world.now;
        let history = self.hosts.get_mut(host.as_str()).expect("a wanted host");
        if cluster.one_in(2) {
            history.retry_at = now.as_second() + 60 * 4_i64.pow(history.failures);
            history.failures += 1;
            let resource = cluster.world.state.resources().get::<Certificate>(&host).expect("its resource");
            let mut status = resource.status.clone();
            status.record_failure("refused".into(), now);
            let change = Change::write(resource.raw.with_status(&status));
            cluster.world.write(vec![change]);
        } else {
            *history = History::default();
            cluster.record("acme: renewed", self.stored.iter().any(|old| old.secret == host));
            self.stored.retain(|old| old.secret != host);
            let renewed = now.as_second() + RENEW_AFTER;
            let names = vec![host.clone()];
            self.stored.push(StoredCertificate {
                secret: host,
                names,
                until: renewed + 30,
                renewed: Some(renewed),
                server: Some(SERVER.into()),
            });
        }
    }

    fn expected_orders(&self, now: i64) -> Vec<PlaceOrder> {
        let is_current =
            |host: &str| self.stored.iter().any(|it| it.secret == host && it.renewed > Some(now));
        let due = self.hosts.iter().filter(|(host, history)| !is_current(host) && history.retry_at <= now);
        due.map(|(host, history)| PlaceOrder { host: (*host).to_owned(), failures: history.failures })
            .collect()
    }
}

impl Scenario for Acme {
    fn expected_events(&self) -> &'static [&'static str] {
        &["acme: renewed", "acme: retried", "acme: new leader in a backoff", "acme: host removed"]
    }

    fn start_term(&mut self, _: &Cluster) {
        self.ordering = None;
    }

    fn step(&mut self, cluster: &mut Cluster) {
        if let Some(host) = self.ordering.take_if(|_| cluster.one_in(3)) {
            self.finish_order(cluster, host);
        }
        if self.ordering.is_none() && cluster.one_in(60) {
            let host = cluster.pick(&HOSTS);
            match self.hosts.remove(host) {
                Some(_) => cluster.record("acme: host removed", true),
                None => self.hosts.extend([(host, History::default())]),
            }
        }

        let hosts = self.hosts.keys().copied().chain([OWN_HOST]);
        let hosts = hosts.map(|host| (host.to_owned(), String::new())).collect();
        let world = &mut cluster.world;
        let now = world.now.as_second();
        let settings = Certificate { server: SERVER.into(), has_dns_provider: false };
        let (changes, due) = decide(&world.state, &hosts, &self.stored, &settings, &mut world.ids, world.now);
        world.write(changes);

        assert_eq!(due, self.expected_orders(now), "at second {}", cluster.second);
        for host in HOSTS.into_iter().chain([OWN_HOST]) {
            let has_resource = cluster.world.state.resources().get::<Certificate>(host).is_some();
            assert_eq!(has_resource, self.hosts.contains_key(host), "the resource of {host}");
        }
        let is_in_backoff = self.hosts.values().any(|history| history.retry_at > now);
        cluster.record("acme: new leader in a backoff", cluster.term_age() == 0 && is_in_backoff);
        cluster.record("acme: retried", due.iter().any(|order| order.failures > 0));
        if self.ordering.is_none() {
            self.ordering = due.into_iter().next().map(|order| order.host);
        }
    }
}

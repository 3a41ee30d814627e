//! Tests for fault target selection and reports.

use super::snapshot::{ContainerSnapshot, NodeSnapshot, ServiceSnapshot};
use super::*;
use gantry_model::fault::{
    EXEMPT_LABEL, Entry, FaultEvent, Injection, ObservedAddress, ObservedContainer, RequestCounts, Settings,
};
use gantry_model::id::{NetworkId, NodeId, ReportedContainerId, SandboxId};
use std::collections::BTreeSet;

fn at(seconds: u64) -> Timestamp {
    later(Timestamp::UNIX_EPOCH, Duration::from_secs(seconds))
}

/// Builds a fault from `key value; key value` settings, created at second 0 with one 10 s round per minute.
fn fault(name: &str, text: &str) -> StoredFault {
    let mut settings = Settings::default();
    for setting in format!("{text}; for 10s; every 1m; duration 1h").split("; ") {
        let (key, value) = setting.split_once(' ').unwrap_or((setting, "true"));
        settings.0.entry(key.to_owned()).or_default().push(value.to_owned());
    }
    let spec = FaultSpec { name: name.to_owned(), settings, ..FaultSpec::default() };
    let (id, policy) = (ResourceId::parse(name).unwrap(), spec.policy().unwrap());
    StoredFault { id, spec, policy, created_at: at(0), stopped_at: None, last_round: 0 }
}

/// Builds a cluster of three managers. Node N runs `webN` and `dbN` on a shared overlay network and a local
/// bridge.
fn snapshot() -> ClusterSnapshot {
    let host = |n: u8| {
        let member = |service: &str, last: u8| {
            let name = format!("{service}{n}");
            let address = |network: &str, ip: [u8; 4]| ObservedAddress {
                network: NetworkId::parse(network).unwrap(),
                ip: ip.into(),
            };
            let addresses = vec![
                address("town", [10, 0, n, last]),
                address(&format!("bridge{n}"), [172, 17, 0, last + n * 10]),
            ];
            let seen = ObservedContainer {
                id: ReportedContainerId::parse(&name).unwrap(),
                name,
                is_healthy: true,
                addresses,
                ..ObservedContainer::default()
            };
            ContainerSnapshot { seen, service: Some(service.to_owned()) }
        };
        NodeSnapshot {
            id: NodeId::parse(&format!("n{n}")).unwrap(),
            name: format!("node{n}"),
            is_manager: true,
            answers: true,
            addresses: [[192, 0, 2, n].into()].into(),
            members: vec![member("web", 1), member("db", 2)],
            ..NodeSnapshot::default()
        }
    };
    let service = |name: &str| {
        (name.to_owned(), ServiceSnapshot { desired: 3, labels: [("tier".into(), name.into())].into() })
    };
    ClusterSnapshot { hosts: (1..=3).map(host).collect(), services: [service("web"), service("db")].into() }
}

fn injections(decision: &Decision) -> Vec<&Injection> {
    decision.injections.values().flatten().collect()
}

fn victims(decision: &Decision) -> Vec<String> {
    injections(decision).iter().map(|injection| injection.victim.name.clone()).collect()
}

fn reason(decision: &Decision) -> &str {
    &decision.held_back[0].2
}

/// Applies the decision as the nodes would.
fn obey(snapshot: &mut ClusterSnapshot, decision: &Decision) {
    for host in &mut snapshot.hosts {
        host.injections = decision.injections.get(&host.id).cloned().unwrap_or_default();
    }
}

#[test]
fn one_task_of_each_service_is_hit_and_stays_so_until_the_round_ends() {
    let (mut scene, faults) = (snapshot(), [fault("f", "target label=tier; pause")]);
    let first = decide(&scene, &faults, at(1));
    let services: BTreeSet<_> = victims(&first).iter().map(|name| name[..2].to_owned()).collect();
    assert_eq!((victims(&first).len(), services.len()), (2, 2));
    assert_eq!(injections(&first)[0].ends_at, at(10));
    obey(&mut scene, &first);
    assert_eq!(decide(&scene, &faults, at(9)), first);
    assert_eq!(decide(&scene, &faults, at(10)), Decision::default());
    let stopped = StoredFault { stopped_at: Some(at(2)), ..faults[0].clone() };
    assert_eq!(decide(&scene, &[stopped], at(3)), Decision::default());
}

#[test]
fn rounds_hit_different_tasks() {
    let faults = [fault("f", "target service=web; pause")];
    let all: BTreeSet<_> =
        (0..20).flat_map(|round| victims(&decide(&snapshot(), &faults, at(round * 60)))).collect();
    assert_eq!(all.len(), 3);
}

#[test]
fn faults_share_a_budget_with_each_other_and_with_real_failures() {
    let faults = [
        fault("a", "target service=web; pause"),
        fault("b", "target service=web; loss 5%"),
        fault("c", "target service=web; clock 1h"),
    ];
    let decision = decide(&snapshot(), &faults, at(1));
    let hit = victims(&decision);
    assert!(hit.len() == 2 && hit[0] == hit[1], "{hit:?}");
    assert_eq!(decision.held_back[0].0.as_str(), "c");

    let mut scene = snapshot();
    (scene.hosts[2].answers, scene.hosts[2].members) = (false, Vec::new());
    let decision = decide(&scene, &faults[..1], at(1));
    assert_eq!(
        reason(&decision),
        "with this target added, web would have 2 of 3 members affected or missing, exceeding max=1"
    );
}

#[test]
fn a_victim_is_let_go_when_too_few_are_healthy() {
    let (mut scene, faults) = (snapshot(), [fault("f", "target service=web; pause; max all; min-healthy 2")]);
    let first = decide(&scene, &faults, at(1));
    assert_eq!(victims(&first).len(), 1);
    obey(&mut scene, &first);
    scene.hosts.iter_mut().find(|host| host.injections.is_empty()).unwrap().members[0].seen.is_healthy =
        false;
    let second = decide(&scene, &faults, at(2));
    assert!(
        victims(&second).is_empty()
            && reason(&second).contains("fault lifted from")
            && reason(&second).contains(": with this target added, web would have 1 of 3"),
        "{second:?}"
    );
}

#[test]
fn a_kill_happens_once_in_a_round_whoever_leads() {
    let mut kill = fault("f", "target service=web; kill KILL");
    assert_eq!(decide(&snapshot(), std::slice::from_ref(&kill), at(1)).to_store, [(kill.id.clone(), 1)]);
    kill.last_round = 1;
    assert_eq!(decide(&snapshot(), std::slice::from_ref(&kill), at(2)), Decision::default());
    assert_eq!(victims(&decide(&snapshot(), &[kill], at(60))).len(), 1);
}

#[test]
fn only_mild_faults_hit_most_managers() {
    for (effect, count) in
        [("latency 100ms", 3), ("loss 5%", 3), ("latency 20s", 1), ("bandwidth 8kbit", 1), ("loss 49%", 1)]
    {
        let all = fault("f", &format!("target node=n1; target node=n2; target node=n3; max all; {effect}"));
        assert_eq!(victims(&decide(&snapshot(), &[all], at(1))).len(), count, "{effect}");
    }
}

#[test]
fn an_exempt_container_protects_its_network_and_a_late_label_frees_a_victim() {
    let (mut scene, cut) = (snapshot(), [fault("f", "target container=web1; cut")]);
    scene.hosts[0].members[0].seen.network_of = Some(SandboxId::parse("db1").unwrap());
    let first = decide(&scene, &cut, at(1));
    obey(&mut scene, &first);
    scene.hosts[0].members[1].seen.labels.insert(EXEMPT_LABEL.into(), String::new());
    assert!(reason(&decide(&scene, &cut, at(2))).contains("fault lifted from web1: web1 is protected"));
    assert_eq!(victims(&decide(&scene, &[fault("g", "target container=web1; pause")], at(2))), ["web1"]);
}

#[test]
fn the_managers_keep_their_majority_and_services_their_tasks() {
    let down = |more: &str| {
        decide(
            &snapshot(),
            &[fault("f", &format!("target node=node1; target node=n2; node-down; {more}"))],
            at(1),
        )
    };
    let decision = down("max all");
    assert_eq!(victims(&decision).len(), 1);
    assert_eq!(injections(&decision)[0].peers.as_ref().unwrap().len(), 2);
    assert!(reason(&down("min-healthy 3")).contains("below min-healthy=3"));
}

#[test]
fn a_peer_counts_only_in_networks_that_the_victim_has() {
    let decision = decide(
        &snapshot(),
        &[fault("f", "target container=web1; cut; peer service=db; peer address=192.0.2.0/24")],
        at(1),
    );
    let peers: Vec<String> =
        injections(&decision)[0].peers.iter().flatten().map(ToString::to_string).collect();
    assert_eq!(peers, ["10.0.1.2/32", "10.0.2.2/32", "10.0.3.2/32", "172.17.0.12/32", "192.0.2.0/24"]);
    assert!(
        reason(&decide(&snapshot(), &[fault("f", "target container=web1; cut; peer service=none")], at(1)))
            .contains("no network")
    );
}

#[test]
fn what_is_exempt_is_never_hit_and_neither_is_its_node() {
    let mut scene = snapshot();
    scene.services.get_mut("db").unwrap().labels.insert(EXEMPT_LABEL.into(), String::new());
    for text in ["target service=db; pause", "target node=node1; node-down"] {
        assert!(reason(&decide(&scene, &[fault("f", text)], at(1))).contains(EXEMPT_LABEL), "{text}");
    }
}

#[test]
fn a_report_adds_the_record_up_and_names_what_was_not_met() {
    let stored = fault(
        "f",
        "target service=web; pause; probe http://a; max-failed 1%; max-answer-time 1s; recovery 5s",
    );
    let health = |healthy| FaultEvent::Health { subject: "web".into(), healthy, desired: 3 };
    let requests = |in_round, failed, slowest| FaultEvent::Requests {
        subject: "http://a/".into(),
        in_round,
        tally: RequestCounts { count: 50, failed, seconds: 1.0, slowest },
    };
    let happenings = [(0, health(3)), (4, health(1)), (6, health(3)), (3600, health(2))].into_iter();
    let happenings = happenings.chain([
        (1, requests(true, 2, 0.1)),
        (2, requests(true, 0, 1.5)),
        (20, requests(false, 0, 0.1)),
    ]);
    let entries = happenings.map(|(time, what)| Entry { time: at(time), node: "n".into(), what }).collect();
    let report = report(&stored, entries, at(4000));
    assert_eq!((report.health[0].lowest, report.health[0].seconds_short), (1, 7.0));
    assert_eq!(
        report.unmet,
        [
            "the fault did not affect any target",
            "2 of 100 requests (2%) to http://a/ failed during fault injection, exceeding max-failed=1%",
            "a request to http://a/ took 1.5s, exceeding max-answer-time=1s",
            "web did not recover: only 2 of 3 healthy at the end of the recovery period",
        ]
    );
}

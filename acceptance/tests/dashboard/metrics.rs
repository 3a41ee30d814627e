//! The dashboard's data sources: user-defined alert rules, metrics and service history.

use super::{Fixture, RULES, collector};
use acceptance::http::request;
use acceptance::wait;
use serde_json::Value;
use std::net::TcpListener;
use std::time::Duration;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

fn get(bench: &Fixture, path: &str) -> Value {
    request(bench.nodes.docker(1).socket(), "GET", path, "").json()
}

/// Waits until the node reports an alert for `rule` and returns its summary.
fn alert(bench: &Fixture, rule: &str) -> String {
    wait::until(&format!("the alert {rule}"), WAIT_TIMEOUT, || {
        let all = get(bench, "/gantry/alerts");
        let found = all.as_array().and_then(|all| all.iter().find(|alert| alert["Rule"] == rule));
        found.map(|alert| alert["Summary"].as_str().unwrap_or_default().to_owned()).ok_or(all.to_string())
    })
}

/// Waits until webhooks have received each of `alerts`, given as a rule name and a summary substring.
fn told(listeners: &[TcpListener], status: &str, alerts: &[(&str, &str)]) {
    let mut missing = alerts.to_vec();
    // An alert waits for up to 45 seconds for related ones.
    wait::until(&format!("alerts that are {status}"), WAIT_TIMEOUT * 2, || {
        while let Some(message) = collector::next(listeners)? {
            let (head, body) = message.split_once("\r\n\r\n").ok_or("a message without a body")?;
            assert!(head.starts_with("POST /alerts HTTP/1.1"), "{head}");
            let body: Value = serde_json::from_str(body).expect("JSON");
            for alert in
                body["alerts"].as_array().into_iter().flatten().filter(|alert| alert["status"] == status)
            {
                let summary = alert["annotations"]["summary"].as_str().unwrap_or_default();
                missing.retain(|(rule, words)| {
                    alert["labels"]["alertname"] != *rule || !summary.contains(words)
                });
            }
        }
        wait::that(missing.is_empty(), format!("{missing:?}"))
    });
}

/// The leader raises service alerts, and each node raises its own node alerts. These thresholds make the disk
/// and certificate expiry alerts always fire.
pub fn rules(bench: &Fixture) {
    let listeners: Vec<_> = (1..=3).map(|number| bench.nodes.listen_on(number, "127.0.0.1:9999")).collect();
    for listener in &listeners {
        listener.set_nonblocking(true).expect("don't block");
    }
    bench.nodes.cli(1).ok("channel create --type webhook --url http://127.0.0.1:9999/alerts ops");
    let file = bench.nodes.path("panel/rules.json");
    let write = |text: &str| std::fs::write(&file, text).expect("write the rules");
    let docker = bench.nodes.docker(1);
    docker.ok_args(&["run", "-d", "--name", "spinner", "sample:1", "sh", "-c", "while :; do :; done"]);
    docker.ok("service create -d --no-resolve-image --name broken --restart-delay 100ms --restart-max-attempts 4 sample:1 /sample-server exit 3");
    write(
        r#"{"limits": {"DiskFull": 100, "CertificateExpires": 1000000},
            "rules": [{"name": "Busy", "metric": "cpu", "container": "spin*", "above": "5%", "for": "0s"}]}"#,
    );
    let by_rules = [
        ("Busy", "spinner uses "),
        ("DiskFull", "on node2 is nearly full"),
        ("CertificateExpires", "The certificate of the dashboard on node3 expires in"),
    ];
    told(&listeners, "firing", &[&by_rules[..], &[("TaskFails", "non-zero exit (3)")]].concat());
    write("{\n\"limits\": {\"DiskFul\": 1}}");
    let refused = alert(bench, "InvalidAlertRules");
    assert!(refused.contains("unknown field `DiskFul`") && refused.contains("line 2"), "{refused}");
    alert(bench, "Busy");
    write(RULES);
    told(&listeners, "resolved", &by_rules);
    let all = get(bench, "/gantry/alerts").to_string();
    assert!(!all.contains("Busy") && !all.contains("InvalidAlertRules"), "{all}");
}

/// `/metrics` covers the managers, a registry with one image and the application's network.
pub fn metrics(bench: &Fixture) {
    let texts: Vec<String> =
        bench.nodes.all().iter().map(|docker| request(docker.socket(), "GET", "/metrics", "").body).collect();
    let sum = |texts: &[String], series: &str| -> f64 {
        let lines = texts.iter().flat_map(|text| text.lines());
        let values =
            lines.filter_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse::<f64>().ok());
        values.reduce(|sum, value| sum + value).unwrap_or_else(|| panic!("no {series} in {texts:?}"))
    };
    let first = &texts[..1];
    for (texts, series, wanted) in [
        (&texts[..], "gantry_raft_is_leader", 1.0..=1.0),
        (first, "gantry_raft_applied_index", 10.0..=1e6),
        (first, "gantry_registry_repositories", 1.0..=1.0),
        (first, "gantry_registry_size_bytes", 1e5..=1e9),
        (first, "gantry_network_addresses{network=\"bridge\"}", 256.0..=65536.0),
        (&texts[..], "gantry_network_containers{network=\"shop_default\"}", 3.0..=3.0),
        (first, "gantry_swarm_network_addresses{network=\"shop_default\"}", 256.0..=65536.0),
        // Three tasks and two services.
        (first, "gantry_swarm_network_used_addresses{network=\"shop_default\"}", 5.0..=5.0),
        (first, "gantry_services_omitted", 0.0..=0.0),
        (first, "gantry_containers_omitted", 0.0..=0.0),
    ] {
        let value = sum(texts, series);
        assert!(wanted.contains(&value), "{series} is {value}");
    }
}

pub fn history(bench: &Fixture) {
    let docker = bench.nodes.docker(1);
    let constraint = format!("node.hostname=={}", bench.nodes.hostname(1));
    let id = docker
        .ok(&format!("service create -d --no-resolve-image --name old --constraint {constraint} sample:1"));
    let path = format!("/gantry/history?service={}", id.trim());
    let times = || -> Vec<u64> {
        let times = get(bench, &path)["Times"].as_array().cloned().unwrap_or_default();
        times.iter().filter_map(Value::as_u64).collect()
    };
    let points = |count: usize| {
        wait::until("points of the curve", WAIT_TIMEOUT, || {
            let times = times();
            wait::that(times.len() >= count, format!("{times:?}")).map(|()| times)
        })
    };
    let before = points(1);
    let container = || docker.ok("ps --quiet --no-trunc --filter name=old.1");
    let first = container();
    docker.ok("service update --force --detach old");
    wait::until("another container", WAIT_TIMEOUT, || {
        let second = container();
        wait::that(!second.is_empty() && !second.contains(first.trim()), second)
    });
    docker.ok(&format!("rm --force {}", first.trim()));
    // The next sample also evicts the first container.
    let after = points(times().len() + 1);
    assert_eq!(after.first(), before.first(), "{after:?}");
}

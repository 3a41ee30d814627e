//! Checks the API field list against a running daemon. Supported fields must appear in the inspect response,
//! and the rest must be rejected or cause a warning.

use crate::harness::{TestDaemon, TestResponse};
use crate::list::{self, Row};
use serde_json::{Value, json};

fn read(answer: &TestResponse) -> Value {
    serde_json::from_str(&answer.body).unwrap_or_default()
}

/// Asserts that a response matches the row's verdict. `shown` returns the relevant part of the inspect
/// response.
fn judge(row: &Row, answer: &TestResponse, warnings: &Value, shown: impl FnOnce() -> Value) {
    let done = (200..300).contains(&answer.status);
    let refused = matches!(answer.status, 400 | 403 | 404 | 501) && !answer.message().is_empty();
    let warned = row.keys().iter().flatten().any(|key| warnings.to_string().contains(key.as_str()));
    let right = match row.verdict {
        "acts" => done && !warned && list::has(&shown(), &row.body()),
        "warned" => done && warned,
        "refused" => refused,
        "either" => refused || (done && (warned || list::has(&shown(), &row.body()))),
        "listed" => done,
        other => panic!("{other} is no verdict"),
    };
    assert!(right, "{}\nanswer {}: {}", row.line, answer.status, answer.body);
}

/// Sets `key` in the body unless it is already present.
fn fill(body: &mut Value, key: &str, value: Value) {
    body.as_object_mut().unwrap().entry(key).or_insert(value);
}

#[test]
fn fields_of_containers_act_or_are_told() {
    let daemon = TestDaemon::start("fields");
    daemon.import_busybox();
    let network = json!({"Name": "net", "IPAM": {"Config": [{"Subnet": "10.213.9.0/24"}]}});
    assert_eq!(daemon.call("POST", "/networks/create", &network.to_string()).status, 201);
    let other = json!({"Image": "busybox", "Cmd": ["true"]}).to_string();
    assert_eq!(daemon.call("POST", "/containers/create?name=other", &other).status, 201);
    for row in list::about("POST /containers/create") {
        let mut body = row.body();
        fill(&mut body, "Image", "busybox".into());
        fill(&mut body, "Cmd", json!(["true"]));
        if body.get("NetworkingConfig").is_some() {
            fill(&mut body, "HostConfig", json!({"NetworkMode": "net"}));
        }
        let answer = daemon.call("POST", "/containers/create?name=made", &body.to_string());
        judge(&row, &answer, &read(&answer)["Warnings"], || {
            // Later versions omit `Config.MacAddress`.
            let found = read(&daemon.call("GET", "/v1.51/containers/made/json", ""));
            let mut shown = found["Config"].clone();
            shown["HostConfig"] = found["HostConfig"].clone();
            shown["NetworkingConfig"] = json!({"EndpointsConfig": found["NetworkSettings"]["Networks"]});
            shown
        });
        daemon.call("DELETE", "/containers/made?force=1&v=1", "");
    }
    for row in list::about("POST /containers/{id}/update") {
        let answer = daemon.call("POST", "/containers/other/update", &row.body().to_string());
        judge(&row, &answer, &read(&answer)["Warnings"], || {
            let found = read(&daemon.call("GET", "/containers/other/json", ""));
            let mut shown = found["HostConfig"].clone();
            // The inspect response uses a different field name than the request.
            shown["GantryStopTimeout"] = found["Config"]["StopTimeout"].clone();
            shown
        });
    }
}

#[test]
fn older_clients_get_what_their_version_means() {
    let daemon = TestDaemon::start("fields-old");
    daemon.import_busybox();
    let made =
        read(&daemon.call("POST", "/v1.47/networks/create", r#"{"Name": "old", "EnableIPv4": false}"#));
    assert_eq!(made["Warning"], "EnableIPv4 has no effect before API 1.48");
    assert_eq!(read(&daemon.call("GET", "/networks/old", ""))["EnableIPv4"], true);
    let endpoints = json!({"old": {"Aliases": ["db"], "MacAddress": "02:00:00:00:00:09"}});
    let body = json!({"Image": "busybox", "Cmd": ["true"], "Hostname": "host", "NetworkingConfig": {"EndpointsConfig": endpoints}});
    let id = read(&daemon.call("POST", "/containers/create?name=box", &body.to_string()))["Id"].take();
    let short = &id.as_str().unwrap()[..12];
    for (version, aliases) in [("1.44", json!(["db", short, "host"])), ("1.45", json!(["db"]))] {
        let found = read(&daemon.call("GET", &format!("/v{version}/containers/box/json"), ""));
        assert_eq!(found["NetworkSettings"]["Networks"]["old"]["Aliases"], aliases);
        assert_eq!(found["Config"]["MacAddress"], "02:00:00:00:00:09");
    }
    let (old, new) = (read(&daemon.call("GET", "/v1.48/info", "")), read(&daemon.call("GET", "/info", "")));
    assert_eq!(
        (&old["RuncCommit"]["Expected"], old.get("FirewallBackend")),
        (&old["RuncCommit"]["ID"], None)
    );
    assert_eq!(
        (new["RuncCommit"].get("Expected"), &new["FirewallBackend"]["Driver"]),
        (None, &json!("nftables"))
    );
}

#[test]
fn the_log_of_a_container_that_never_ran_ends_at_once() {
    let daemon = TestDaemon::start("fields-log");
    daemon.import_busybox();
    read(&daemon.call("POST", "/containers/create?name=box", r#"{"Image": "busybox", "Cmd": ["true"]}"#));
    let log = daemon.call("GET", "/containers/box/logs?stdout=1&follow=1", "");
    assert_eq!((log.status, log.body.as_str()), (200, ""));
}

#[test]
fn a_subpath_may_go_up_within_its_volume() {
    let daemon = TestDaemon::start("fields-subpath");
    daemon.import_busybox();
    for (subpath, status) in [("a/../a", 201), ("a/../..", 400), ("/a", 400)] {
        let mount = json!({"Type": "volume", "Source": "data", "Target": "/v", "VolumeOptions": {"Subpath": subpath}});
        let body = json!({"Image": "busybox", "Cmd": ["true"], "HostConfig": {"Mounts": [mount]}});
        let answer = daemon.call("POST", "/containers/create", &body.to_string());
        assert_eq!(answer.status, status, "{subpath}: {}", answer.body);
    }
}

#[test]
fn a_container_with_endpoints_and_no_mode_is_not_in_the_default_network() {
    let daemon = TestDaemon::start("fields-mode");
    daemon.import_busybox();
    assert_eq!(
        daemon.call("POST", "/networks/create", r#"{"Name": "closed", "Internal": true}"#).status,
        201
    );
    for (name, endpoints, networks) in [
        ("one", json!({"closed": {}}), &["closed"][..]),
        ("two", json!({"closed": {}, "bridge": {}}), &["bridge", "closed"]),
    ] {
        let body =
            json!({"Image": "busybox", "Cmd": ["true"], "NetworkingConfig": {"EndpointsConfig": endpoints}});
        assert_eq!(
            daemon.call("POST", &format!("/containers/create?name={name}"), &body.to_string()).status,
            201
        );
        let found = read(&daemon.call("GET", &format!("/containers/{name}/json"), ""));
        assert_eq!(
            Vec::from_iter(found["NetworkSettings"]["Networks"].as_object().unwrap().keys()),
            networks
        );
    }
}

#[test]
fn fields_of_networks_and_volumes_act_or_are_told() {
    let daemon = TestDaemon::start("fields-net");
    for (request, place) in [("POST /networks/create", "/networks"), ("POST /volumes/create", "/volumes")] {
        for row in list::about(request) {
            let mut body = row.body();
            fill(&mut body, "Name", "fields".into());
            let answer = daemon.call("POST", &format!("{place}/create"), &body.to_string());
            judge(&row, &answer, &read(&answer)["Warning"], || {
                let mut shown = read(&daemon.call("GET", &format!("{place}/fields"), ""));
                // The inspect response uses a different field name than the request.
                shown["DriverOpts"] = shown["Options"].clone();
                shown
            });
            daemon.call("DELETE", &format!("{place}/fields"), "");
        }
    }
}

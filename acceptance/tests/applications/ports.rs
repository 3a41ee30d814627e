//! Published ports: port ranges and their representation in inspect output.

use crate::applications::Fixture;
use acceptance::suite::{Case, case, full};

pub const CASES: &[Case<Fixture>] = &[
    full("the first free port of a range is taken, and stays", ranges),
    case("inspections show the ports at which containers answer", inspections),
];

fn ranges(bench: &Fixture) {
    let text = |version: &str| {
        format!(
            "services:
  a: {{image: sample:1, ports: ['8100-8103:80'], environment: {{VERSION: '{version}'}}}}
  b: {{image: sample:1, ports: ['8100-8103:80'], environment: {{VERSION: '{version}'}}, depends_on: [a]}}
"
        )
    };
    let program = bench.nodes.listen_on(1, "0.0.0.0:8100");
    bench.up(&text("1"));
    let port = |service: &str| bench.compose(&["port", service, "80"]).out.trim().to_owned();
    assert_eq!((port("a").as_str(), port("b").as_str()), ("0.0.0.0:8101", "0.0.0.0:8102"));
    assert!(!bench.nodes.from_outside("http://NODE1:8102/").is_empty());
    drop(program);
    bench.up(&text("2"));
    assert_eq!((port("a").as_str(), port("b").as_str()), ("0.0.0.0:8101", "0.0.0.0:8102"), "they stay");
    let full = "services: {c: {image: sample:1, ports: ['8101-8102:80']}}";
    let answer = bench.try_up(full, &[]);
    assert!(
        answer.code != 0 && answer.err.contains("no tcp port from 8101 to 8102 is free"),
        "{}",
        answer.err
    );
}

fn inspections(bench: &Fixture) {
    bench.up("services: {a: {image: sample:1, ports: ['8104:80', '127.0.0.1:8105:81/udp']}}");
    let docker = bench.docker_of("app-a-1");
    let found = docker.inspect("app-a-1");
    let wanted = serde_json::json!({
        "80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "8104"}],
        "81/udp": [{"HostIp": "127.0.0.1", "HostPort": "8105"}],
    });
    assert_eq!(found["HostConfig"]["PortBindings"], wanted);
    assert_eq!(found["NetworkSettings"]["Ports"], wanted);
    assert_eq!(docker.ok("port app-a-1 80"), "0.0.0.0:8104");
}

//! Tests that every query parameter is either read by its handler or reported in a warning.

use crate::harness::{TestDaemon, busybox_tar};
use serde_json::Value;

const WARNING_PREFIX: &str = "parameters without effect: ";

#[test]
fn a_misspelt_parameter_is_named_in_a_warning() {
    let daemon = TestDaemon::start("misspelt");
    let head = |query: &str| daemon.call("GET", &format!("/containers/json?{query}"), "").head;
    let told = head("all=1&filter=x&empty=&a%22%0A=1");
    assert!(told.contains(&format!("warning: 299 - \"{WARNING_PREFIX}filter a??\"")), "{told}");
    assert!(!head("all=1").contains("warning"));
}

#[test]
fn parameters_are_read_or_listed() {
    let daemon = TestDaemon::start("parameters");
    daemon.raise_loopback();
    let mut wrong = Vec::new();
    for line in
        include_str!("parameters.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let (request, listed) = line.split_once(" ! ").unwrap_or((line, ""));
        let [status, method, target, body @ ..] = &request.splitn(4, ' ').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let (target, body) = (complete(&daemon, target), body.concat());
        let before = daemon.log().len();
        let answer = match body.as_str() {
            "TAR" => daemon.call_with(method, &target, "", &busybox_tar()),
            json => daemon.call(method, &target, json),
        };
        let log = daemon.log();
        let unread = log[before..]
            .lines()
            .find_map(|line| line.split_once(WARNING_PREFIX))
            .map_or("", |(_, names)| names);
        if answer.status.to_string() != *status || unread != listed {
            wrong.push(format!("{line}\n  {} {}, unread: {unread}", answer.status, answer.message()));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Replaces each `<PATH#POINTER>` with the value at that JSON pointer in the response to `GET PATH`.
fn complete(daemon: &TestDaemon, target: &str) -> String {
    let part = |part: &str| {
        let Some((path, pointer)) = part.split_once('#') else { return part.replace("{}", "%7B%7D") };
        let answer: Value = serde_json::from_str(&daemon.call("GET", path, "").body).unwrap_or_default();
        answer.pointer(pointer).unwrap_or(&Value::Null).to_string().replace('"', "")
    };
    target.split(['<', '>']).map(part).collect()
}

//! Tests for parsing valid and invalid fault settings.

use super::*;
use std::time::Duration;

/// Parses a policy written as `key value; key value`.
fn policy(text: &str) -> Result<Policy, String> {
    let mut settings = Settings::default();
    for setting in text.split("; ") {
        let (key, value) = setting.split_once(' ').unwrap_or((setting, "true"));
        settings.0.entry(key.to_owned()).or_default().push(value.to_owned());
    }
    Policy::from_settings(&settings).map_err(|error| error.to_string())
}

#[test]
fn each_effect_is_printed_as_it_is_written() {
    let effects = "latency 600ms, loss 0.5% in, duplicate 10%, reorder 25%, bandwidth 1.5mbit, cut, dns nxdomain, dns fd00::1, \
        dns-delay 2s, disk-full /data, disk-rate 512k, disk-iops 20, cpu 2, memory 64m, memory 90%, clock -1h0m0s, pause, kill TERM";
    for effect in effects.split(", ") {
        let read = policy(&format!("target service=web; for 5s; {}", effect.trim_end_matches(" in")));
        assert_eq!(read.unwrap().effect.to_string(), effect);
    }
}

#[test]
fn what_is_no_fault_is_refused_with_its_key() {
    for (text, error) in [
        ("target service=a; for 1s", "effect: an effect is required"),
        ("target service=a; for 1s; cut; pause", "effect: cannot combine cut and pause"),
        ("target service=a; cut", "for: a duration is required"),
        (
            "target service=a; cut; for 1s; every 1m",
            "duration: the fault repeats, so you must specify the total",
        ),
        ("target service=a; cut; for 2m; every 1m; duration 1h", "every: must not be shorter"),
        ("target service=a; cut; for 200h", "for: 200h exceeds the maximum of seven days"),
        ("cut; for 1s", "target: a target is required"),
        ("target web; cut; for 1s", "target: invalid selector \"web\""),
        (
            "target address=10.0.0.1; cut; for 1s",
            "target: address selectors are only valid for peers, not for the target. Select the target by service, container, label or node",
        ),
        ("target node=n; pause; for 1s", "target: cannot apply pause to a node"),
        ("target service=a; node-down; for 1s", "target: node-down accepts only"),
        (
            "target node=n; cut; peer service=a; for 1s",
            "peer: when the target is a node, the peer must select nodes or addresses",
        ),
        ("target service=a; pause; for 1s; jitter 1ms", "jitter: does not apply to pause"),
        ("target service=a; latency 1s; for 1s; direction out", "direction: does not apply"),
        ("target service=a; latency 1ms; jitter 2ms; for 1s", "jitter: must not exceed"),
        ("target service=a; loss 10; for 1s", "loss: invalid percentage \"10\""),
        ("target service=a; loss NaN%; for 1s", "loss: invalid percentage \"NaN%\""),
        ("target service=a; kill STOP; for 1s", "kill: expected one of"),
        ("target service=a; cut; for 1s; max 0%", "max: must be greater than zero"),
        ("target service=a; cut; for 1s; for 2s", "for: accepts only one value"),
        (
            "target service=a; cut; for 1s; probe https://a",
            "probe: invalid probe \"https://a\": expected http://",
        ),
        ("target service=a; cut; fr 1s", "fr: unknown setting"),
    ] {
        let said = policy(text).unwrap_err();
        assert!(said.starts_with(error), "{text}: {said}");
    }
}

#[test]
fn rounds_follow_each_other_until_the_end() {
    let schedule = policy("target service=a; cut; after 5s; for 10s; every 1m; duration 65s; recovery 20s")
        .unwrap()
        .schedule;
    for (age, moment, left) in [
        (0, SchedulePhase::Before, 5),
        (5, SchedulePhase::Round(1), 10),
        (15, SchedulePhase::Between, 50),
        (66, SchedulePhase::Round(2), 4),
        (70, SchedulePhase::Recovery, 20),
        (90, SchedulePhase::Over, 0),
    ] {
        assert_eq!(schedule.at(Duration::from_secs(age)), (moment, Duration::from_secs(left)), "{age}");
    }
}

#[test]
fn parts_of_a_group_are_rounded_up() {
    let budget = policy("target service=a; cut; for 1s; max 7%; min-healthy 50%").unwrap().budget;
    assert_eq!((budget.most(100), budget.most(3), budget.least(3)), (7, 1, 2));
}

#[test]
fn single_values_need_no_list() {
    let read: Settings = serde_json::from_str(r#"{"cut":true,"port":[80,"443"],"for":"1s"}"#).unwrap();
    assert_eq!(serde_json::to_string(&read).unwrap(), r#"{"cut":["true"],"for":["1s"],"port":["80","443"]}"#);
    assert!(
        serde_json::from_str::<Settings>(r#"{"target":{"a":1}}"#)
            .unwrap_err()
            .to_string()
            .starts_with("target:")
    );
}

#[test]
fn a_probe_may_ask_for_another_host() {
    let probes =
        policy("target service=a; cut; for 1s; probe http://[::1]/x?y shop.example; probe http://a:81")
            .unwrap()
            .probes;
    assert_eq!(
        (probes[0].server.as_str(), probes[0].name()),
        ("[::1]:80", "http://shop.example/x?y".to_owned())
    );
    assert_eq!((probes[1].server.as_str(), probes[1].name()), ("a:81", "http://a:81/".to_owned()));
}

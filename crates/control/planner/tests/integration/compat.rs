//! Checks that objects from the previous release round-trip byte for byte.
//!
//! During a rolling upgrade, nodes of both releases exchange these objects and managers apply the same log.
//! If managers derived different objects from it, they would start rejecting different changes. The
//! `tests/release` directory holds the log, final state and node assignments of a scenario run on version
//! 0.1. It covers every service mode and update state, and every task and node state.

use gantry_planner::{Assignment, Change, State};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

const LOG: &str = include_str!("../release/log.jsonl");
const STATE: &str = include_str!("../release/state.json");
const ASSIGNMENTS: &str = include_str!("../release/assignments.jsonl");

/// A Raft log entry.
#[derive(Serialize, Deserialize)]
struct Entry {
    at: Timestamp,
    changes: Vec<Change>,
}

fn written(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("JSON")
}

#[test]
fn the_log_is_read_and_makes_the_same_state() {
    let mut state = State::default();
    for (index, line) in (1..).zip(LOG.lines()) {
        let entry: Entry =
            serde_json::from_str(line).unwrap_or_else(|error| panic!("entry {index}: {error}"));
        assert_eq!(written(&entry), line, "entry {index}");
        state.apply(index, entry.at, &entry.changes).unwrap_or_else(|error| panic!("entry {index}: {error}"));
    }
    assert_eq!(written(&state), STATE.trim_end());
}

#[test]
fn a_snapshot_and_assignments_are_read_and_written_as_they_were() {
    let state: State = serde_json::from_str(STATE).expect("a state");
    assert_eq!(written(&state), STATE.trim_end());
    for line in ASSIGNMENTS.lines() {
        let assignment: Assignment = serde_json::from_str(line).expect("an assignment");
        assert_eq!(written(&assignment), line);
    }
}

//! Objects from managers of the previous release can be read, and are written again byte for byte.
//!
//! During a rolling upgrade, managers and nodes of two releases exchange these objects. Each manager also
//! applies the same log. If two managers made different objects from it, they would from then on refuse
//! different changes. The folder `tests/release` contains the result of one scenario with managers of version
//! 0.1, with services in every mode and update, and tasks and nodes in every state: their log, the final
//! state, and the assignments of the nodes.

use gantry_planner::{Assignment, Change, State};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

const LOG: &str = include_str!("../release/log.jsonl");
const STATE: &str = include_str!("../release/state.json");
const ASSIGNMENTS: &str = include_str!("../release/assignments.jsonl");

/// An entry of the log.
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

//! Compares the results of a client's test suite with a list of expected failures.

use std::collections::BTreeMap;
use std::path::Path;

/// A test result, as written by `record.py` or `record.js`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// The test's name in the client's suite.
    pub test: String,
    /// Why the test failed or was skipped, or `None` if it passed.
    pub trouble: Option<String>,
}

/// Reads a JSON Lines result file. The last line may be truncated if the run was killed.
pub fn read(record: &Path) -> Vec<Outcome> {
    let text = std::fs::read_to_string(record).unwrap_or_default();
    let lines = text.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    lines
        .map(|line| Outcome {
            test: line["test"].as_str().unwrap_or_default().to_owned(),
            trouble: line["trouble"].as_str().map(str::to_owned),
        })
        .collect()
}

/// Reason prefix for flaky tests, which may pass or fail.
const FLAKY_PREFIX: &str = "sometimes: ";
/// Reason prefix for tests that run only on request, and are then allowed to pass.
const SKIPPED_PREFIX: &str = "left out: ";

/// Parses a list into a map from test name to reason. Unindented lines are reasons, and the indented lines
/// below them name the affected tests. `#` starts a comment.
fn listed(list: &str) -> BTreeMap<&str, &str> {
    let mut reason = "";
    let mut tests = BTreeMap::new();
    for line in list.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#')) {
        if line.starts_with(' ') {
            tests.insert(line.trim(), reason);
        } else {
            reason = line;
        }
    }
    tests
}

/// Returns whether `list` marks `test` as skipped.
pub fn is_left_out(list: &str, test: &str) -> bool {
    listed(list).get(test).is_some_and(|reason| reason.starts_with(SKIPPED_PREFIX))
}

/// Panics if any results differ from `list`, naming each mismatch.
pub fn compare(client: &str, outcomes: &[Outcome], list: &str) {
    let wrong = differences(outcomes, list);
    let passed = outcomes.iter().filter(|o| o.trouble.is_none()).count();
    println!("  {client}: {passed} of {} tests passed", outcomes.len());
    assert!(wrong.is_empty(), "{client} is not as its list says:\n{}", wrong.join("\n"));
}

fn differences(outcomes: &[Outcome], list: &str) -> Vec<String> {
    let mut listed = listed(list);
    let ran: BTreeMap<&str, &Outcome> = outcomes.iter().map(|o| (o.test.as_str(), o)).collect();
    let mut wrong = Vec::new();
    for (test, outcome) in ran {
        match (&outcome.trouble, listed.remove(test)) {
            (Some(cause), None) => wrong.push(format!("did not pass: {test}: {cause}")),
            (None, Some(reason))
                if !reason.starts_with(FLAKY_PREFIX) && !reason.starts_with(SKIPPED_PREFIX) =>
            {
                wrong.push(format!("passes now, take it off the list: {test}"))
            }
            _ => {}
        }
    }
    wrong.extend(listed.into_keys().map(|test| format!("is listed, but there is no such test: {test}")));
    wrong
}

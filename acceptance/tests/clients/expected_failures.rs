//! The outcomes of a client's tests, and the comparison with the list of expected failures.

use std::collections::BTreeMap;
use std::path::Path;

/// The outcome of a test, as `record.py` and `record.js` write it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// The test's name in the client.
    pub test: String,
    /// Why the test failed or was skipped. `None`: it passed.
    pub trouble: Option<String>,
}

/// Reads a record with one JSON object per line. If the run was killed, the last line may be incomplete.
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

/// A reason that begins with this says that a test may also pass.
const FLAKY_PREFIX: &str = "sometimes: ";
/// A reason that begins with this says that a test runs only if it is asked for. It may pass then.
const SKIPPED_PREFIX: &str = "left out: ";

/// The tests of a list, each with its reason. Lines without indentation are reasons, and the indented lines below name the
/// tests to which they apply. `#` starts a comment.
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

/// Whether a list says that a test is not run.
pub fn is_left_out(list: &str, test: &str) -> bool {
    listed(list).get(test).is_some_and(|reason| reason.starts_with(SKIPPED_PREFIX))
}

/// Panics with every test whose outcome differs from the list.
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

//! Readers for nextest's machine-readable output.

use serde_json::Value;

/// A test of the tier that matches the filters.
#[derive(Debug, PartialEq, Eq)]
pub struct ListedTest {
    pub package: String,
    pub name: String,
    /// Whether the test is ignored. For system tests, the name then ends with the reason.
    pub skipped: bool,
    /// Whether the test is in the requested shard. Always true without sharding.
    pub in_shard: bool,
}

/// Reads the output of `cargo nextest list --message-format json`.
pub fn parse_list(json: &str) -> Result<Vec<ListedTest>, String> {
    let list: Value =
        serde_json::from_str(json).map_err(|e| format!("failed to read nextest's list of tests: {e}"))?;
    let mut listed = Vec::new();
    for suite in list["rust-suites"].as_object().into_iter().flat_map(|suites| suites.values()) {
        for (name, test) in suite["testcases"].as_object().into_iter().flatten() {
            let in_shard = test["filter-match"]["status"] == "matches";
            if in_shard || test["filter-match"]["reason"] == "partition" {
                let package = suite["package-name"].as_str().unwrap_or_default().to_owned();
                listed.push(ListedTest {
                    package,
                    name: name.clone(),
                    skipped: test["ignored"] == true,
                    in_shard,
                });
            }
        }
    }
    Ok(listed)
}

/// Returns the names of the tests that failed or timed out. A missing or damaged JUnit report has none.
pub fn parse_failures(junit: &str) -> Vec<String> {
    let Ok(report) = roxmltree::Document::parse(junit) else { return Vec::new() };
    let failures =
        report.descendants().filter(|node| node.has_tag_name("failure") || node.has_tag_name("error"));
    failures.filter_map(|node| Some(node.parent()?.attribute("name")?.to_owned())).collect()
}

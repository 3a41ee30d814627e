//! Checks the workspace's dependencies: each is used and has a stated reason. cargo-deny checks their
//! licenses.

use crate::arch::{Arch, HOST};
use crate::{cargo, printed, root};
use std::fs;
use std::path::Path;

/// Dependencies that are used only in generated code.
const GENERATED: &[(&str, &str)] =
    &[("gantry-cri", "tonic-prost"), ("gantry-cluster", "prost"), ("gantry-cluster", "tonic-prost")];

/// Returns the parsed output of `cargo metadata`.
pub fn metadata(arch: Arch) -> Result<serde_json::Value, String> {
    let text =
        printed(cargo().args(["metadata", "--format-version", "1", "--filter-platform", &arch.triple()]))?;
    serde_json::from_str(&text).map_err(|e| format!("failed to read cargo metadata: {e}"))
}

/// Appends a message to `broken` for each violation.
pub fn check(broken: &mut Vec<String>) -> Result<(), String> {
    let metadata = metadata(HOST)?;
    let list = |value: &serde_json::Value| value.as_array().cloned().unwrap_or_default();
    let ours = list(&metadata["workspace_members"]);
    for package in list(&metadata["packages"]) {
        let name = package["name"].as_str().unwrap_or_default();
        if ours.contains(&package["id"]) {
            let manifest = Path::new(package["manifest_path"].as_str().unwrap_or_default());
            let sources = sources(manifest.parent().unwrap_or(manifest))?;
            let needed = list(&package["dependencies"]);
            let names =
                needed.iter().filter_map(|needed| needed["rename"].as_str().or(needed["name"].as_str()));
            broken.extend(
                names
                    .filter(|needed| !GENERATED.contains(&(name, needed)) && !is_named(needed, &sources))
                    .map(|needed| format!("{name} has an unused dependency on {needed}")),
            );
        }
    }
    reasons(broken)
}

/// Returns whether `sources` mentions the crate `package`.
fn is_named(package: &str, sources: &str) -> bool {
    let name = package.replace('-', "_");
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
    sources
        .match_indices(&name)
        .any(|(at, _)| !sources[..at].ends_with(is_part) && !sources[at + name.len()..].starts_with(is_part))
}

fn sources(directory: &Path) -> Result<String, String> {
    let mut text = String::new();
    let entries =
        fs::read_dir(directory).map_err(|e| format!("failed to list {}: {e}", directory.display()))?;
    for path in entries.flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            text.push_str(&sources(&path)?);
        } else if path.extension().is_some_and(|e| e == "rs") {
            text.push_str(
                &fs::read_to_string(&path).map_err(|e| format!("failed to read {}: {e}", path.display()))?,
            );
        }
    }
    Ok(text)
}

/// Checks that every dependency of the workspace has a comment with its reason.
fn reasons(broken: &mut Vec<String>) -> Result<(), String> {
    let path = root().join("Cargo.toml");
    let text = fs::read_to_string(&path).map_err(|e| format!("failed to read {}: {e}", path.display()))?;
    let section = text.split("[workspace.dependencies]").nth(1).unwrap_or_default();
    for line in section.lines().take_while(|l| !l.starts_with('[')) {
        let names_one = line.contains(" = ") && !line.contains("path = ");
        if names_one && !line.contains("# ") {
            broken.push(format!("Cargo.toml: dependency needs a comment that explains its purpose: {line}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crate_is_named_by_its_whole_name() {
        assert!(is_named("tokio-util", "use tokio_util::codec;"));
        assert!(!is_named("tokio", "use tokio_util::codec;"));
    }
}

//! `cargo xtask mutants`: verifies that the model-based volume test fails when any one safety guard is
//! disabled.
//!
//! A copy of the workspace is compiled once, with a switch inserted at the start of each guard. An
//! environment variable then disables one guard per run. Production code has no such switches.

use crate::{Outcome, build, cargo, create_directory, printed, root, run};
use std::path::Path;

const SWITCH: &str = "GANTRY_MUTANT";
const SEQUENCES: &str = "10000";
const TEST: &str = "volumes::model::";

/// A function that protects data.
struct Guard {
    /// The source file, relative to `crates/`.
    file: &'static str,
    function: &'static str,
    /// The expression that the function returns when disabled.
    result: &'static str,
}

const fn guard(file: &'static str, function: &'static str, result: &'static str) -> Guard {
    Guard { file, function, result }
}

const GUARDS: &[Guard] = &[
    // A service never runs without its data.
    guard("control/planner/src/volume.rs", "locate", "Ok(None)"),
    guard("control/planner/src/volume.rs", "claim", "()"),
    guard("control/planner/src/volume.rs", "observe", "()"),
    guard("control/planner/src/volume.rs", "observe_volume", "()"),
    guard("control/planner/src/volume/pin.rs", "nodes_of_path", "BTreeSet::new()"),
    guard("spec/resources/src/volume.rs", "host_path_records", "Vec::new()"),
    guard("control/planner/src/usage.rs", "keep_records", "Vec::new()"),
    guard("control/planner/src/volume.rs", "with_present_ids", "None"),
    // A move leaves exactly one authoritative copy.
    guard("base/model/src/volume_move.rs", "holds_tasks", "false"),
    guard("control/planner/src/volume_move.rs", "users", "Vec::new()"),
    guard("control/planner/src/volume_move.rs", "rebound", "None"),
    guard("control/planner/src/volume_move.rs", "is_published", "true"),
    // A container and its successor never write at once.
    guard("control/planner/src/orchestrator/update.rs", "is_exclusive", "false"),
    guard("base/model/src/task_volume.rs", "waits_for", "false"),
    // Nothing that is referenced is deleted.
    guard("control/planner/src/usage.rs", "volumes", "Users::new()"),
    // Compose's lifecycle.
    guard("control/planner/src/orchestrator/update.rs", "rollback_hazard", "None"),
    guard("base/model/src/task.rs", "is_stopped_by_user", "false"),
];

impl Guard {
    /// Inserts the switch that disables this guard into `source`.
    fn instrument(&self, source: &str) -> Result<String, String> {
        let Self { file, function, result } = self;
        let name = format!("fn {function}");
        let mut ends = source
            .match_indices(&name)
            .map(|(start, _)| start + name.len())
            .filter(|end| source[*end..].starts_with(['(', '<']));
        let body = match (ends.next(), ends.next()) {
            (Some(end), None) => source[end..].find('{').map(|brace| end + brace + 1),
            _ => None,
        };
        let body = body.ok_or_else(|| {
            format!("crates/{file} must have exactly one `{name}`; update GUARDS in xtask/src/mutants.rs")
        })?;
        let (head, tail) = source.split_at(body);
        Ok(format!(
            "{head} if std::env::var({SWITCH:?}).as_deref() == Ok({function:?}) {{ return {result}; }}{tail}"
        ))
    }
}

/// Checks that the test passes with all guards enabled and fails with any one disabled.
pub fn run_all() -> Outcome {
    let directory = build::target().join("mutants");
    copy_workspace(&directory)?;
    let test = || {
        let mut command = cargo();
        command.current_dir(&directory).env("CARGO_TARGET_DIR", directory.join("target"));
        // Use many sequences: some guards rarely matter, and the test stops at its first failure anyway.
        command.env(
            "GANTRY_SEQUENCES",
            std::env::var_os("GANTRY_SEQUENCES").unwrap_or_else(|| SEQUENCES.into()),
        );
        command.env("CARGO_PROFILE_DEV_OPT_LEVEL", "1");
        command.args(["test", "--quiet", "--package", "gantry-planner", "--test", "integration", TEST]);
        command
    };
    run(test().env_remove(SWITCH))?;
    let mut missed = Vec::new();
    for Guard { function, .. } in GUARDS {
        let output =
            test().env(SWITCH, function).output().map_err(|e| format!("failed to start cargo: {e}"))?;
        let text = String::from_utf8_lossy(&output.stdout);
        match text.lines().skip_while(|line| !line.contains("panicked at")).nth(1) {
            Some(failure) => println!("without {function}: {failure}"),
            None => missed.push(*function),
        }
    }
    if missed.is_empty() {
        Ok(())
    } else {
        Err(format!("the test still passes with these guards disabled: {}", missed.join(", ")))
    }
}

/// Copies the files that git does not ignore, and instruments the guards.
fn copy_workspace(directory: &Path) -> Outcome {
    let mut list = std::process::Command::new("git");
    list.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]).current_dir(root());
    for name in printed(&mut list)?.split('\0').filter(|name| root().join(name).is_file()) {
        let mut content =
            std::fs::read(root().join(name)).map_err(|e| format!("failed to read {name}: {e}"))?;
        for guard in GUARDS.iter().filter(|guard| name.strip_prefix("crates/") == Some(guard.file)) {
            content = guard.instrument(&String::from_utf8_lossy(&content))?.into_bytes();
        }
        let copy = directory.join(name);
        // Skip unchanged files to avoid recompilation.
        if std::fs::read(&copy).ok().as_ref() != Some(&content) {
            create_directory(copy.parent().unwrap_or(directory))?;
            std::fs::write(&copy, content).map_err(|e| format!("failed to write {}: {e}", copy.display()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_guard_exists() {
        for guard in GUARDS {
            let source = std::fs::read_to_string(root().join("crates").join(guard.file)).unwrap();
            assert!(guard.instrument(&source).unwrap().contains(SWITCH));
        }
    }
}

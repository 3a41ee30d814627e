//! `cargo xtask mutants`: verifies that the tests fail when any one guard against data loss is disabled.
//!
//! A copy of the workspace is compiled once, with a switch inserted at the start of each guard. An
//! environment variable then disables one guard per run. Production code has no such switches. The guard
//! `fsync` is disabled in the regular build, with eatmydata(1).

use crate::{Outcome, build, cargo, create_directory, packages, printed, root, run};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

const SWITCH: &str = "GANTRY_MUTANT";
const SEQUENCES: &str = "10000";
const MODEL_TEST: &str = "volumes::model::";
const FSYNC: &str = "fsync";
/// The tests that must fail without `fsync`: one for the cluster's store, and one for the engine's.
const POWER_CUT_TESTS: [&str; 2] = ["a power cut of all managers", "10 power cuts"];

/// A function that protects data.
struct Guard {
    /// The source file, relative to `crates/`.
    file: &'static str,
    function: &'static str,
    /// The expression that the function returns when disabled.
    result: &'static str,
    /// Selects the planner's tests that must fail.
    test: &'static str,
}

const fn guard(file: &'static str, function: &'static str, result: &'static str) -> Guard {
    Guard { file, function, result, test: MODEL_TEST }
}

const GUARDS: &[Guard] = &[
    // A service never runs without its data.
    guard("control/planner/src/storage/volume.rs", "locate", "Ok(None)"),
    guard("control/planner/src/storage/volume.rs", "claim", "()"),
    guard("control/planner/src/storage/volume.rs", "observe", "()"),
    guard("control/planner/src/storage/volume.rs", "observe_volume", "()"),
    guard("control/planner/src/storage/volume/pin.rs", "nodes_of_path", "BTreeSet::new()"),
    guard("spec/resources/src/volume.rs", "host_path_records", "Vec::new()"),
    guard("control/planner/src/views/usage.rs", "keep_records", "Vec::new()"),
    guard("control/planner/src/storage/volume.rs", "with_present_ids", "None").by("a_restored_task_expects"),
    // A move leaves exactly one authoritative copy.
    guard("base/model/src/volume_move.rs", "holds_tasks", "false"),
    guard("control/planner/src/storage/volume_move.rs", "users", "Vec::new()"),
    guard("control/planner/src/storage/volume_move.rs", "rebound", "None"),
    guard("control/planner/src/storage/volume_move.rs", "is_published", "true"),
    // A container and its successor never write at once.
    guard("control/planner/src/planning/orchestrator/update.rs", "is_exclusive", "false"),
    guard("base/model/src/task_volume.rs", "waits_for", "false"),
    // Nothing that is referenced is deleted.
    guard("control/planner/src/views/usage.rs", "volumes", "Users::new()"),
    // Compose's lifecycle.
    guard("control/planner/src/planning/orchestrator/update.rs", "rollback_hazard", "None"),
    guard("base/model/src/task.rs", "is_stopped_by_user", "false"),
    guard("control/planner/src/planning/orchestrator/container.rs", "last_user", "None")
        .by("restarts_keep_each"),
    // Accidents of users, which the model does not have.
    guard("control/planner/src/workloads/application/data.rs", "second_writer", "None")
        .by("a_rename_is_noticed"),
    guard("control/planner/src/workloads/application/data.rs", "switches", "Vec::new()")
        .by("a_rename_is_noticed"),
    guard("control/planner/src/storage/volume/change.rs", "rename_refusal", "None").by("a_rename_is_noticed"),
    guard("control/planner/src/storage/volume.rs", "elsewhere", "BTreeMap::new()")
        .by("other_nodes_learn_where"),
    guard("control/planner/src/storage/volume/local_path.rs", "records", "Vec::new()")
        .by("only_a_local_directory"),
    guard("control/planner/src/planning/orchestrator/slot.rs", "first_start", "None")
        .by("only_the_first_start"),
    guard("control/planner/src/storage/volume.rs", "unconfirmed_writer", "None")
        .by("is_reported_until_its_node"),
    // Backups of empty data displace none, and a restore makes nothing worse.
    guard("control/planner/src/stateful/backup.rs", "is_replaced", "false").by("backups_pause_when"),
    guard("control/planner/src/planning/orchestrator/plans/restore.rs", "undo", "false")
        .by("a_restore_is_undone"),
    // A recovery starts nothing without its data, and a rollback replaces all data or none.
    guard("control/planner/src/stateful/backup.rs", "missing", "Vec::new()").by("a_recovery_starts_no"),
    guard("control/planner/src/stateful/recovery/progress.rs", "awaited", "None").by("a_recovery_starts_no"),
    guard("control/planner/src/store/state.rs", "is_recovering", "false").by("a_recovery_starts_no"),
    guard("control/planner/src/workloads/application/snapshot.rs", "reset", "Vec::new()")
        .by("does_not_resume_a_rollback"),
];

impl Guard {
    const fn by(self, test: &'static str) -> Self {
        Self { test, ..self }
    }

    /// Inserts the switch that disables this guard into `source`.
    fn instrument(&self, source: &str) -> Result<String, String> {
        let Self { file, function, result, .. } = self;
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

/// Checks that the tests pass with all guards enabled and fail with any one disabled. If there are `names`,
/// checks only those guards.
pub fn run_all(names: &[String]) -> Outcome {
    let is_known = |name: &&String| *name == FSYNC || GUARDS.iter().any(|guard| guard.function == *name);
    if let Some(name) = names.iter().find(|name| !is_known(name)) {
        return Err(format!("{name} is not a guard; see GUARDS in xtask/src/mutants.rs"));
    }
    let is_chosen = |name: &str| names.is_empty() || names.iter().any(|chosen| chosen == name);
    let mut missed = Vec::new();
    let guards: Vec<&Guard> = GUARDS.iter().filter(|guard| is_chosen(guard.function)).collect();
    if !guards.is_empty() {
        let directory = build::target().join("mutants");
        copy_workspace(&directory)?;
        let tests: BTreeSet<&str> = guards.iter().map(|guard| guard.test).collect();
        run(planner_tests(&directory).args(tests).env_remove(SWITCH))?;
        for Guard { function, test, .. } in guards {
            if !fails(function, planner_tests(&directory).arg(test).env(SWITCH, function))? {
                missed.push(*function);
            }
        }
    }
    if is_chosen(FSYNC) {
        packages::install(packages::FOR_MUTANTS)?;
        run(cargo().args(["xtask", "test"]).args(POWER_CUT_TESTS))?;
        for test in POWER_CUT_TESTS {
            let mut command = Command::new("eatmydata");
            if !fails(FSYNC, command.args(["cargo", "xtask", "test", test]).current_dir(root()))? {
                missed.push(FSYNC);
            }
        }
    }
    if missed.is_empty() {
        Ok(())
    } else {
        Err(format!("the tests still pass with these guards disabled: {}", missed.join(", ")))
    }
}

fn planner_tests(directory: &Path) -> Command {
    let mut command = cargo();
    command.current_dir(directory).env("CARGO_TARGET_DIR", directory.join("target"));
    // Use many sequences: some guards rarely matter, and the test stops at its first failure anyway.
    command.env("GANTRY_SEQUENCES", std::env::var_os("GANTRY_SEQUENCES").unwrap_or_else(|| SEQUENCES.into()));
    command.env("CARGO_PROFILE_DEV_OPT_LEVEL", "1");
    command.args(["test", "--quiet", "--package", "gantry-planner", "--test", "integration", "--"]);
    command
}

/// Runs tests, and prints their first failure. Returns whether there is one.
fn fails(guard: &str, tests: &mut Command) -> Result<bool, String> {
    let output = tests.output().map_err(|e| format!("failed to start the tests: {e}"))?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let failure = text.lines().skip_while(|line| !line.contains("panicked at")).nth(1);
    Ok(failure.inspect(|failure| println!("without {guard}: {}", failure.trim())).is_some())
}

/// Copies the files that git does not ignore, and instruments the guards.
fn copy_workspace(directory: &Path) -> Outcome {
    let mut list = Command::new("git");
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

//! `cargo xtask test`: builds what the selected tests need, and runs them with cargo-nextest.
//!
//! Timeouts, parallelism and the tiers are defined in `.config/nextest.toml`.

pub mod host;
mod options;
mod results;

use crate::build::{self, Profile};
use crate::package::tree;
use crate::{Outcome, cargo, need_root, package, packages, printed, root, run, tools};
use options::{Options, Tier};
use results::ListedTest;
use std::process::{Command, Stdio};

/// Runs the tests that the arguments select.
pub fn run_all(args: &[String]) -> Outcome {
    let options = Options::parse(args)?;
    let mut built = None;
    if options.tier != Tier::Unit {
        need_root()?;
        let mut needed = vec![packages::FOR_TESTS, packages::FOR_PACKAGES, packages::ETCD];
        if options.tier == Tier::Full {
            needed.extend([packages::FOR_FULL_TESTS, packages::FOR_RELEASES]);
        }
        packages::install(&needed.concat())?;
        built = Some(build::all(Profile::Dev)?);
    }

    let mut list = nextest("list", &options, &[])?;
    list.args(["--run-ignored", "all", "--message-format", "json"]).stderr(Stdio::inherit());
    let mut listed = results::parse_list(&printed(&mut list)?)?;
    options.check_matches(&listed)?;
    let mounts = std::fs::read_to_string("/proc/self/mounts")
        .map_err(|e| format!("failed to read /proc/self/mounts: {e}"))?;
    let unmet = host::unmet(&mounts);
    for test in &mut listed {
        if let Some(need) = unmet.iter().find(|need| test.name.ends_with(need.suffix)) {
            test.name = format!("{} [skipped: {}]", test.name, need.reason);
            test.skipped = true;
        }
    }
    let selected: Vec<&ListedTest> = listed.iter().filter(|test| test.in_shard).collect();

    let mut command = nextest("run", &options, &unmet)?;
    let artifacts = build::target().join("test-artifacts");
    // Repeating one failed test must not delete the logs of the others.
    if options.is_unfiltered() || !artifacts.exists() {
        tree::Tree::fresh(artifacts.clone())?;
    }
    command.env("GANTRY_ARTIFACTS", artifacts).args(&options.nextest_args);
    // These would override `retries = 0`, and let a run without tests pass.
    command.env_remove("NEXTEST_RETRIES").env_remove("NEXTEST_NO_TESTS");
    // A run without any test fails, unless it is a shard and other shards have tests to run.
    if selected.iter().all(|test| test.skipped) && listed.iter().any(|test| !test.skipped) {
        command.arg("--no-tests=warn");
    }
    if let Some(built) = built {
        built.export(&mut command);
        // The packages take minutes to build, so only the tests that use them pay for it.
        let is_selected = |part: &str| selected.iter().any(|test| !test.skipped && test.name.contains(part));
        if is_selected("package::") && std::env::var_os("GANTRY_DEB").is_none() {
            package::make(&built, crate::arch::HOST, Profile::Dev)?;
        }
        // The default tier runs the CLI's tests with the server's executable, and the full tier with the
        // client.
        if options.tier == Tier::Full && is_selected("gantry_cli::") {
            command.env("GANTRY_CLIENT", crate::client::for_linux(Profile::Dev, crate::arch::HOST)?);
        }
        if is_selected("client for macOS") {
            command.env("GANTRY_MACOS_CLIENT", crate::client::for_macos(Profile::Dev)?);
        }
    }
    // nextest writes below the workspace's root, whatever cargo's target directory is.
    let report = root().join("target/nextest").join(options.profile()).join("junit.xml");
    let _absent = std::fs::remove_file(&report);
    let mut outcome = run(&mut command);
    // nextest does not run doctests, so run them with the first shard.
    if options.is_unfiltered() && options.shard.as_ref().is_none_or(|shard| shard.starts_with("1/")) {
        outcome = outcome.and(run(cargo().args(["test", "--workspace", "--doc", "--quiet"])));
    }

    // Every shard lists all skipped tests. The skip reason is part of the hashed name, so a test's shard can
    // differ between machines.
    for test in listed.iter().filter(|test| test.skipped) {
        eprintln!("        SKIP {}", test.name);
    }
    let failed = results::parse_failures(&std::fs::read_to_string(report).unwrap_or_default());
    if failed.is_empty() {
        return outcome;
    }
    let commands: Vec<String> = failed.iter().map(|name| options.repeat_command(name)).collect();
    Err(format!("{} of the tests failed. To rerun individually:\n  {}", failed.len(), commands.join("\n  ")))
}

/// Builds a nextest command for the whole workspace. A narrower package selection would change feature
/// unification and recompile dependencies.
fn nextest(subcommand: &str, options: &Options, unmet: &[&host::Requirement]) -> Result<Command, String> {
    let mut command = tools::NEXTEST.command()?;
    command.args([subcommand, "--workspace", "--tests", "--profile", options.profile()]);
    command.args(options.selection(unmet.iter().map(|need| need.suffix)));
    Ok(command)
}

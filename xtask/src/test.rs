//! `cargo xtask test`: the suites of the whole system, and the tests of the crates.
//!
//! ```text
//! compile ─► the suites that need quiet, one by one ─► all others and the crates' tests, in three lanes ─► repetitions ─► the long ones
//!        └─► compile the crates' tests, with the time that the suites leave
//! ```
//!
//! A suite mostly waits, for elections, grace periods and clocks. It uses about half a processor, so three fit on two.

mod steps;

use crate::build::{self, Built};
use crate::{Outcome, before, cargo, limit, need_root, package, packages, printed, root, run};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use steps::{Steps, failures};

const OF_CRATES: [&str; 4] = ["test", "--workspace", "--exclude", "acceptance"];
/// The conformance suite also runs with these. That shows that it tests the specification and not Gantry's behaviour.
const OTHER_RUNTIMES: [&str; 2] = ["/usr/sbin/runc", "/usr/bin/crun"];

/// These suites run alone. Most hold Gantry to times and rates. `builds` has a fork bomb, which would starve its neighbours. In `oci`,
/// crun changes the owner of the host's /dev/null.
const ALONE: [&str; 7] = ["builds", "classes", "cluster", "cluster_faults", "game_day", "handover", "oci"];
/// The name of the crates' tests among the suites.
const CRATES: &str = "the crates' tests";
/// The lanes begin with these. The others are short, so all lanes end together. The crates' tests may still be compiled at first.
const LONGEST: [&str; 11] = [
    "applications",
    "everyday",
    "jobs",
    "panel",
    CRATES,
    "clients",
    "switching",
    "front",
    "rights",
    "one_node",
    "package",
];
/// Suites are repeated on etcd and with other runtimes if that can begin by then. It takes up to five minutes.
const LATEST_REPETITION: Duration = Duration::from_secs(65 * 60);
/// What runs last: a name, a suite, and what would follow `--acceptance`.
const LONG: [(&str, &str, &[&str]); 2] =
    [("moby", "clients", &["moby"]), ("300 kills", "kills", &["kills", "--kills", "300"])];
/// They begin by then. A whole run has 70 minutes, and they take up to 15.
const LATEST_LONG: Duration = Duration::from_secs(55 * 60);

/// Runs the tests that the arguments choose.
pub fn run_all(args: &[String]) -> Outcome {
    if args.iter().any(|a| a == "--unit") {
        return run(cargo().args(["test", "--workspace", "--lib", "--bins"]));
    }
    need_root("cargo xtask test")?;
    let mut steps = Steps::new();
    let _none = std::fs::remove_file(failures());
    let (built, suites) = steps.timed("compiling", || {
        packages::install(packages::FOR_TESTS)?;
        packages::install(packages::ETCD)?;
        let built = build::all(build::Profile::Dev)?;
        if std::env::var_os("GANTRY_DEB").is_none() {
            package::make(&built, build::Profile::Dev)?;
        }
        compile_suites().map(|suites| (built, suites))
    })?;
    if let Some(at) = args.iter().position(|a| a == "--acceptance") {
        let choice = Choice::read(&args[at + 1..])?;
        return run_suites(&built, &suites, &choice, None, &mut steps).and_then(|()| steps.outcome());
    }
    let mut crates = cargo();
    // With root privileges the crates' tests create namespaces, interfaces and cgroups. More threads would disturb their timing on
    // two cores.
    built.export(crates.args(OF_CRATES).args(["--no-fail-fast", "--", "--test-threads", "2"]));
    limit::put_on(&mut crates)?;
    // Its errors are printed when it is repeated in its lane.
    let compiling = when_idle(cargo().args(OF_CRATES).arg("--no-run")).stderr(Stdio::null()).spawn();
    let ran = run_suites(&built, &suites, &Choice::default(), Some(crates), &mut steps);
    drop(compiling.and_then(|mut child| child.wait()));
    let ran = ran.and_then(|()| run_repetitions(&built, &suites, &mut steps));
    let ran = ran.and_then(|()| run_long_ones(&built, &suites, &mut steps));
    steps.print_times();
    ran.and(steps.outcome())
}

/// Runs moby's own tests and hundreds of kills side by side, unless that would take the whole run over its time.
fn run_long_ones(built: &Built, suites: &BTreeMap<String, PathBuf>, steps: &mut Steps) -> Outcome {
    if steps.elapsed() > LATEST_LONG {
        for (_, _, args) in LONG {
            println!(
                "LEFT OUT, because the others took so long: cargo xtask test --acceptance {}",
                args.join(" ")
            );
        }
        return Ok(());
    }
    let command = |(name, suite, args): (&'static str, &str, &[&str])| {
        let executable = suites.get(suite).ok_or(format!("there is no suite {suite}"))?;
        let args: Vec<String> = args.iter().map(|&word| word.to_owned()).collect();
        Ok((name, Choice::read(&args)?.command(built, executable)?))
    };
    steps.run_in_lanes(LONG.into_iter().map(command).collect::<Result<_, String>>()?);
    Ok(())
}

/// Runs the suites that need quiet, and then the others in lanes, together with the command for the crates' tests.
fn run_suites(
    built: &Built,
    suites: &BTreeMap<String, PathBuf>,
    choice: &Choice,
    crates: Option<Command>,
    steps: &mut Steps,
) -> Outcome {
    let is_whole = crates.is_some();
    let mut together = Vec::from_iter(crates.map(|command| (CRATES, command)));
    for (name, executable) in suites {
        let command = || choice.command(built, executable);
        // Who chooses cases wants to see each as it ends.
        if choice.names.is_empty() && !ALONE.contains(&name.as_str()) {
            together.push((name, command()?));
            continue;
        }
        steps.run(name, &mut command()?);
        if !is_whole {
            repeat(name, command, choice, steps)?;
        }
    }
    together.sort_by_key(|(name, _)| LONGEST.iter().position(|long| long == name).unwrap_or(LONGEST.len()));
    steps.run_in_lanes(together);
    Ok(())
}

/// Runs a suite again on another store or with other runtimes, if it is such a one.
fn repeat(
    name: &str,
    command: impl Fn() -> Result<Command, String>,
    choice: &Choice,
    steps: &mut Steps,
) -> Outcome {
    if name == "cluster" && choice.names.is_empty() {
        steps.run("cluster on etcd", command()?.env("GANTRY_STORE", "etcd"));
    }
    for runtime in OTHER_RUNTIMES.into_iter().filter(|_| name == "oci") {
        steps.run(&format!("{name} {runtime}"), command()?.env("OCI_RUNTIME", runtime));
    }
    Ok(())
}

/// The repetitions of a whole run, unless they would take it over its time.
fn run_repetitions(built: &Built, suites: &BTreeMap<String, PathBuf>, steps: &mut Steps) -> Outcome {
    if steps.elapsed() > LATEST_REPETITION {
        println!(
            "LEFT OUT, because the others took so long: the suite cluster on etcd, and oci with runc and crun"
        );
        return Ok(());
    }
    let all = Choice::default();
    suites.iter().try_for_each(|(name, suite)| repeat(name, || all.command(built, suite), &all, steps))
}

/// The same command, for processors that nothing else wants (sched(7), `SCHED_IDLE`).
fn when_idle(command: &Command) -> Command {
    let mut idle = Command::new("chrt");
    idle.args(["--idle", "0"]).arg(command.get_program()).args(command.get_args()).current_dir(root());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => idle.env(name, value),
            None => idle.env_remove(name),
        };
    }
    idle
}

/// The executable of each directory of acceptance/tests. `--package acceptance` would be shorter. But with fewer packages
/// selected, external crates have fewer features, so all of them would be compiled again.
fn compile_suites() -> Result<BTreeMap<String, PathBuf>, String> {
    let folder = root().join("acceptance/tests");
    let entries = std::fs::read_dir(&folder).map_err(|e| format!("list {}: {e}", folder.display()))?;
    let names: Vec<String> = entries.flatten().filter_map(|e| e.file_name().into_string().ok()).collect();
    let mut command = cargo();
    command.args(["test", "--workspace", "--no-run", "--message-format=json-render-diagnostics"]);
    command.args(names.iter().flat_map(|name| ["--test", name])).stderr(Stdio::inherit());
    let messages = printed(&mut command)?;
    let suite = |line: &str| {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        let is_suite = PathBuf::from(message["target"]["src_path"].as_str()?).starts_with(&folder);
        let (name, executable) = (message["target"]["name"].as_str()?, message["executable"].as_str()?);
        is_suite.then(|| (name.to_owned(), executable.into()))
    };
    let suites: BTreeMap<String, PathBuf> = messages.lines().filter_map(suite).collect();
    match names.iter().find(|name| !suites.contains_key(*name)) {
        Some(name) => Err(format!("cargo has built no executable for the suite {name}")),
        None => Ok(suites),
    }
}

/// Which cases of the suites run, and how. By default all of them do.
#[derive(Default)]
struct Choice {
    names: Vec<String>,
    variables: Vec<(&'static str, OsString)>,
}

impl Choice {
    /// Reads what follows `--acceptance`.
    fn read(args: &[String]) -> Result<Choice, String> {
        let (mut names, mut variables) = (args.to_vec(), Vec::new());
        for (flag, variable) in
            [("--kills", "GANTRY_KILLS"), ("--seed", "GANTRY_SEED"), ("--order", "GANTRY_ORDER")]
        {
            if let Some(at) = names.iter().position(|name| name == flag) {
                let given: Vec<String> = names.drain(at..names.len().min(at + 2)).collect();
                variables.push((variable, given.get(1).ok_or(format!("{flag} needs a value"))?.into()));
            }
        }
        // This needs a second full build, so it is done only if the suite is named explicitly.
        if names.iter().any(|name| name == "upgrade") {
            variables.push(("GANTRY_BEFORE", before::gantry()?.into_os_string()));
        }
        Ok(Choice { names, variables })
    }

    /// The command that runs the chosen cases of a suite.
    fn command(&self, built: &Built, suite: &Path) -> Result<Command, String> {
        let mut command = limit::command(suite)?;
        built.export(command.current_dir(root().join("acceptance")).args(&self.names));
        command.env("GANTRY_FAILURES", failures()).envs(self.variables.iter().cloned());
        Ok(command)
    }
}

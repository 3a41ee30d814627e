//! `cargo xtask test`: the suites of the whole system, then the tests of the crates.
//!
//! The suites mostly wait, for elections, grace periods and clocks. So the tests of the crates are compiled meanwhile, with the
//! time that the suites leave, and those suites that don't measure time run two at once.

use crate::build::{self, Built};
use crate::{Outcome, before, cargo, limit, need_root, package, packages, printed, root, run};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

const OF_CRATES: [&str; 4] = ["test", "--workspace", "--exclude", "acceptance"];
/// The conformance suite also runs with these. That shows that it tests the specification and not Gantry's behaviour.
const OTHER_RUNTIMES: [&str; 2] = ["/usr/sbin/runc", "/usr/bin/crun"];

/// These suites run two at a time, after the others. The longest come first, so that both lanes end together. `builds` has a fork
/// bomb, which would starve its neighbour.
const TOGETHER: [&str; 12] = [
    "applications",
    "panel",
    "rights",
    "front",
    "clients",
    "everyday",
    "one_node",
    "gantry_cli",
    "plugins",
    "collection",
    "isolation",
    "teams",
];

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
        return acceptance(&built, &suites, &args[at + 1..], &mut steps).and_then(|()| steps.outcome());
    }
    // Its errors are printed when it is repeated below.
    let compiling = when_idle(cargo().args(OF_CRATES).arg("--no-run")).stderr(Stdio::null()).spawn();
    let of_system = acceptance(&built, &suites, &[], &mut steps);
    steps.timed("compiling the crates' tests", || drop(compiling.and_then(|mut child| child.wait())));
    let mut crates = cargo();
    built.export(crates.args(OF_CRATES).arg("--no-fail-fast"));
    limit::put_on(&mut crates)?;
    // With root privileges the crates' tests create namespaces, interfaces and cgroups. More threads would disturb their timing on
    // two cores.
    steps.run("the crates' tests", crates.args(["--", "--test-threads", "2"]));
    steps.print_times();
    of_system.and(steps.outcome())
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

fn acceptance(
    built: &Built,
    suites: &BTreeMap<String, PathBuf>,
    args: &[String],
    steps: &mut Steps,
) -> Outcome {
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
        variables.push(("GANTRY_BEFORE", before::gantry()?));
    }
    let command = |name: &str| {
        let mut command = limit::command(suites.get(name).ok_or(format!("there is no suite {name}"))?)?;
        built.export(command.current_dir(root().join("acceptance")).args(&names));
        command.env("GANTRY_FAILURES", failures()).envs(variables.iter().cloned());
        Ok::<_, String>(command)
    };
    // Who chooses cases wants to see each as it ends.
    let together = if names.is_empty() { TOGETHER.as_slice() } else { &[] };
    for name in suites.keys().filter(|name| !together.contains(&name.as_str())) {
        let others = OTHER_RUNTIMES.into_iter().filter(|_| name == "oci").map(Some);
        for runtime in [None].into_iter().chain(others) {
            let title = format!("{name} {}", runtime.unwrap_or_default());
            steps.run(title.trim_end(), command(name)?.envs(runtime.map(|path| ("OCI_RUNTIME", path))));
        }
    }
    let commands = together.iter().map(|name| Ok((*name, command(name)?)));
    steps.run_in_lanes(commands.collect::<Result<_, String>>()?);
    Ok(())
}

/// Where the suites note each case that fails.
fn failures() -> PathBuf {
    root().join("target/failures.txt")
}

/// What was done, how long each step took, and which ones failed.
struct Steps {
    began: Instant,
    times: Vec<(String, Duration)>,
    failed: Vec<String>,
}

impl Steps {
    fn new() -> Steps {
        Steps { began: Instant::now(), times: Vec::new(), failed: Vec::new() }
    }

    fn timed<T>(&mut self, name: &str, work: impl FnOnce() -> T) -> T {
        let (began, result) = (Instant::now(), work());
        self.times.push((name.to_owned(), began.elapsed()));
        result
    }

    /// A failure does not keep later steps from running.
    fn run(&mut self, name: &str, command: &mut Command) {
        let status = self.timed(name, || command.status());
        self.judge(name, status);
    }

    fn judge(&mut self, name: &str, status: io::Result<ExitStatus>) {
        match status {
            Ok(status) if status.success() => {}
            Ok(_) => self.failed.push(name.to_owned()),
            Err(error) => self.failed.push(format!("{name} ({error})")),
        }
    }

    /// Runs two commands at a time. The output of each is printed when it has ended.
    fn run_in_lanes(&mut self, commands: Vec<(&str, Command)>) {
        let (waiting, steps) = (Mutex::new(commands.into_iter()), Mutex::new(self));
        let next = || waiting.lock().unwrap_or_else(PoisonError::into_inner).next();
        let lane = |tag: &str| {
            while let Some((name, mut command)) = next() {
                let (began, log) = (Instant::now(), root().join(format!("target/lane-{tag}.log")));
                let status = File::create(&log).and_then(|file| {
                    command.env("GANTRY_SUITE_TAG", tag).stdout(file.try_clone()?).stderr(file).status()
                });
                let mut steps = steps.lock().unwrap_or_else(PoisonError::into_inner);
                print!("{}", String::from_utf8_lossy(&std::fs::read(&log).unwrap_or_default()));
                steps.times.push((format!("{name}, beside another"), began.elapsed()));
                steps.judge(name, status);
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(|| lane("a"));
            lane("b");
        });
    }

    fn print_times(&self) {
        let total = ("all".to_owned(), self.began.elapsed());
        for (name, time) in self.times.iter().chain([&total]) {
            eprintln!("{:>6} s  {name}", time.as_secs());
        }
    }

    fn outcome(&self) -> Outcome {
        if self.failed.is_empty() {
            return Ok(());
        }
        let cases = std::fs::read_to_string(failures()).unwrap_or_default();
        Err(format!("tests failed: {}\n{}", self.failed.join(", "), cases.trim_end()))
    }
}

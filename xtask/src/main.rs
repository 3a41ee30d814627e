//! `cargo xtask`: workspace automation for checks, builds, packaging, tests, the demo, benchmarks, fuzzing
//! and VMs.

mod apt;
mod arch;
mod build;
mod client;
mod cycles;
mod dashboard;
mod dependencies;
mod docs;
mod fuzz;
mod mutants;
mod names;
mod package;
mod packages;
mod reproduce;
mod rules;
mod string_errors;
mod test;
mod tools;
mod untyped_json;
mod vm;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

const USAGE: &str = "cargo xtask COMMAND

  demo [--keep]    Start three nodes on this machine, run a service and kill the leader; --keep leaves the cluster and its dashboard up
  test [OPTIONS] [TEXT…] [-- NEXTEST_ARGS…]
                   Run the default tier, optionally only the tests whose name contains TEXT
      --full         Run the full tier, which adds third-party suites, etcd, runc and crun, long fault runs, VMs and upgrades
      --unit         Run only the unit tests, which do not need root
      --area NAME    Select the system tests NAME::… and the tests of the crate gantry-NAME
      --exact NAME   Select the test with this name; tags such as [full] may be left out
      --shard I/N    Run shard I of N
  check            Check formatting, clippy, licenses, documentation and project lints without modifying any files
  docs             Check the manual and build it in target/manual
  build            Build gantry, gantry-runtime (static) and the sample server; --release optimizes them
  build-runtime    Build only the static release executables
  client           Build the client without the server; --macos cross-builds it for Apple silicon, --release optimizes it
  package          Build gantry.deb, gantry-docker.deb and gantry.tar.gz in target/dist/release/package; --debug uses a development build
      --arch NAME    Build for amd64 or arm64; a cross build is in target/dist/NAME/release/package
  release --key ID --url URL --output DIR
                   Add this version to a directory with signed apt and dnf repositories and install.sh (RELEASING.md)
  reproduce        Build the packages twice in different directories and compare them; --runtime compares only gantry-runtime
  vm [GUEST…] [TEXT]
                   Run tests in virtual machines with Debian's cloud kernel and cgroup v2 only. Guests: runtime, oci, selinux,
                   checkpoint, systemd, kubernetes, engine, engine-classes, engine-selinux, package, package-arm64. With one guest,
                   TEXT selects tests by substring (by prefix for oci)
  bench [NAME…]    Run benchmarks against other tools. Names: runtime, engine, rootless, images, build, applications, network,
                   qos-classes, memory, router, functions, handover, autoscaling, jobs, idle-jobs (100,000 jobs), services, burst,
                   plugins, cri, rbac, status, volumes, volume-move, decisions, planner, cluster, hundred-nodes, starts (--count N containers,
                   default 10000), docker (or its parts docker-pulls, docker-logs, docker-idle), syslog, s3 (or s3-pulls, s3-pushes);
                   only if named: rollout (or its part rollout-time, --count N files in the image),
                   thousand-services (with 5000 tasks), previous-build, previous-idle, previous-logs,
                   previous-proxy, previous-pull and previous-push (compare with the binary at GANTRY_BEFORE)
  mutants          Check that the tests fail without each guard against data loss, or only those that are named
  fuzz [TARGET…]   Fuzz the parsers of untrusted input, --seconds N for each target (default 60)";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let (command, rest) = match args.split_first() {
        Some((_, [flag])) if flag == "--help" => ("help", &[][..]),
        Some((command, rest)) => (command.as_str(), rest),
        None => ("help", &[][..]),
    };
    let outcome = match command {
        "check" => rules::check_all(),
        "docs" => docs::run_all(),
        "build" => build::all(build::Profile::from_args(rest)).map(|_| ()),
        "build-runtime" => build::static_executables(build::Profile::Release),
        "client" => client::run_all(rest),
        "package" => package::run_all(rest),
        "release" => package::release::run_all(rest),
        "reproduce" => reproduce::run_all(rest),
        "test" => test::run_all(rest),
        "demo" => demo(rest),
        "bench" => bench(rest),
        "fuzz" => fuzz::fuzz(rest),
        "mutants" => mutants::run_all(rest),
        "vm" => vm::run_all(rest),
        "help" | "--help" | "-h" => {
            println!("{USAGE}");
            Ok(())
        }
        other => Err(format!("unknown command {other:?}\n\n{USAGE}")),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("xtask: {message}");
            ExitCode::FAILURE
        }
    }
}

/// The result of a step, with a human-readable error.
type Outcome = Result<(), String>;

/// Returns the workspace root.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().map(Path::to_path_buf).unwrap_or_default()
}

/// Creates a directory and its parents.
fn create_directory(path: &Path) -> Outcome {
    std::fs::create_dir_all(path).map_err(|e| format!("failed to create {}: {e}", path.display()))
}

/// Reads the files with an extension below directories of the workspace. Keys are relative to the root.
fn read_files(directories: &[&str], extension: &str) -> Result<BTreeMap<String, String>, String> {
    let mut files = BTreeMap::new();
    let mut pending: Vec<PathBuf> = directories.iter().map(PathBuf::from).collect();
    while let Some(relative) = pending.pop() {
        let (path, name) = (root().join(&relative), relative.display().to_string());
        let failed = |error| format!("failed to read {name}: {error}");
        if path.is_dir() {
            for entry in path.read_dir().map_err(failed)? {
                pending.push(relative.join(entry.map_err(failed)?.file_name()));
            }
        } else if path.extension().is_some_and(|found| found == extension) {
            let text = std::fs::read_to_string(path).map_err(failed)?;
            files.insert(name, text);
        }
    }
    Ok(files)
}

fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    without_package_variables(command.current_dir(root()));
    command
}

/// Prepares the environment of a command that runs cargo.
fn without_package_variables(command: &mut Command) {
    // `cargo run` sets variables that describe the package it runs. Some build scripts (ring's, for example)
    // depend on variables with the same names. If a nested cargo inherited them, it would rebuild everything
    // that uses TLS or gRPC, and so would the next cargo from a shell.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|n| n.starts_with("CARGO_PKG_") || n.starts_with("CARGO_MANIFEST_")) {
            command.env_remove(name);
        }
    }
    // Only packaging needs this variable. No executable embeds a timestamp, but changing it would recompile
    // the C dependencies.
    command.env_remove("SOURCE_DATE_EPOCH");
}

/// Runs a command. If it fails, the error contains its command line.
fn run(command: &mut Command) -> Outcome {
    let line = line_of(command);
    eprintln!("+ {line}");
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{line}: {status}")),
        Err(error) => Err(format!("failed to start {line}: {error}")),
    }
}

/// Runs a command and returns its stdout. Fails if the command fails.
fn printed(command: &mut Command) -> Result<String, String> {
    let program = command.get_program().display().to_string();
    let output = command.output().map_err(|e| format!("failed to start {program}: {e}"))?;
    if !output.status.success() {
        return Err(format!(
            "{}: {}: {}",
            line_of(command),
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        ));
    }
    String::from_utf8(output.stdout).map_err(|e| format!("failed to read the output of {program}: {e}"))
}

/// Formats a command line for display, omitting removed environment variables.
fn line_of(command: &Command) -> String {
    let set = command
        .get_envs()
        .filter_map(|(name, value)| value.map(|value| format!("{}={}", name.display(), value.display())));
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    set.chain(words.map(|word| word.display().to_string())).collect::<Vec<_>>().join(" ")
}

fn is_root() -> bool {
    use std::os::unix::fs::MetadataExt;
    std::fs::metadata("/proc/self").is_ok_and(|own| own.uid() == 0)
}

/// Fails with a suggested `sudo` command unless running as root.
fn need_root() -> Outcome {
    if is_root() {
        return Ok(());
    }
    let args: Vec<String> = std::env::args().skip(1).map(|arg| shell_quote(&arg)).collect();
    Err(format!(
        "this command needs root to create namespaces, mounts and cgroups. Run:\n  \
         sudo env HOME=\"$HOME\" PATH=\"$PATH\" cargo xtask {}",
        args.join(" ")
    ))
}

/// Quotes a word for a POSIX shell, if it needs quotes.
fn shell_quote(word: &str) -> String {
    let is_plain =
        !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_:/=.".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

fn demo(args: &[String]) -> Outcome {
    need_root()?;
    // Compilation dominates the demo's run time, so share the dev build with the tests.
    let built = build::all(build::Profile::Dev)?;
    let mut command = Command::new(built.directory.join("gantry-demo"));
    built.export(&mut command);
    run(command.args(args))
}

fn bench(args: &[String]) -> Outcome {
    let is_example = |name: &String| EXAMPLES.iter().any(|(bench, ..)| bench == name);
    let others: Vec<String> = args.iter().filter(|name| !is_example(name)).cloned().collect();
    let of_system = if args.is_empty() || !others.is_empty() { bench_system(&others) } else { Ok(()) };
    let chosen =
        EXAMPLES.iter().filter(|(bench, ..)| args.is_empty() || args.iter().any(|name| name == bench));
    chosen.map(bench_example).fold(of_system, Result::and)
}

/// A benchmark implemented as a Cargo example: its name, the package, and the example with its arguments.
type Example = (&'static str, &'static str, &'static [&'static str]);

const EXAMPLES: [Example; 3] = [
    // Ten thousand grants and a thousand users, in memory.
    ("decisions", "gantry-rbac", &["decisions"]),
    // Ten thousand nodes and a million tasks, in memory.
    ("planner", "gantry-planner", &["placements", "--", "10000", "1000000"]),
    // Real managers on both stores, and ten thousand agents on real connections.
    ("cluster", "gantry-cluster", &["scale", "--", "10000", "1000", "200000"]),
];

fn bench_example((name, package, example): &Example) -> Outcome {
    println!("\n## {name}");
    if *name == "cluster" {
        packages::install(packages::ETCD)?;
    }
    let mut command = cargo();
    build::Profile::Release.set_flags(&mut command, arch::HOST, &[]);
    run(command.args(["run", "--release", "--quiet", "--package", package, "--example"]).args(*example))
}

fn bench_system(args: &[String]) -> Outcome {
    need_root()?;
    packages::install(packages::FOR_BENCHMARKS)?;
    let built = build::all(build::Profile::Release)?;
    let mut command = Command::new(built.directory.join("gantry-bench"));
    built.export(&mut command);
    if std::env::var_os("GANTRY_BEFORE").is_some() {
        // Each of the two daemons then uses the runtime beside it.
        command.env_remove("GANTRY_RUNTIME");
    }
    run(command.args(args))
}

//! Runs moby's integration tests. Each test runs in its own process, and most in their own namespaces, which
//! isolates and cleans up any daemons that they start.

mod programs;

use super::expected_failures::{self, Outcome};
use super::fixture::Fixture;
use super::images::Kind;
use acceptance::nodes::gantry;
use acceptance::suite::{Case, full};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// If set, runs only the tests whose names contain one of the listed words, and prints their full output.
const FILTER_ENV: &str = "MOBY_TESTS";
const PACKAGES: &[&str] = &[
    "container",
    "image",
    "volume",
    "network",
    "system",
    "service",
    "secret",
    "config",
    "networking",
    "build",
    "session",
];
/// Tests that inspect the shared daemon's network, mounts or processes.
const ON_THE_NODE: &[&str] = &[
    "TestContainerBindMountNonRecursive",
    "TestContainerBindMountRecursivelyReadOnly",
    "TestContainerVolumesMountedAsShared",
    "TestContainerVolumesMountedAsSlave",
    "TestLinksEtcHostsContentMatch",
    "TestNetworkLocalhostTCPNat",
    "TestNetworkLoopbackNat",
    "TestNetworkNat",
];
/// Images under the names that moby's tests check for before pulling.
const IMAGES: &[(&str, Kind)] = &[
    ("busybox:latest", Kind::Busybox),
    ("busybox:glibc", Kind::Busybox),
    ("hello-world:frozen", Kind::Hello),
    ("hello-world:amd64", Kind::Hello),
    ("hello-world:arm64", Kind::Hello),
    ("debian:bookworm-slim", Kind::Bash),
];
const TEST_TIMEOUT: Duration = Duration::from_secs(120);

pub const CASES: &[Case<()>] = &[full("moby_passes_its_own_tests", moby_passes_its_own_tests).serial()];

fn moby_passes_its_own_tests(_: &()) {
    let (integration, choice) = (programs::compiled(PACKAGES), std::env::var(FILTER_ENV).ok());
    let list = include_str!("moby.txt");
    let is_chosen = |test: &str| match &choice {
        Some(words) => words.split(',').any(|word| test.contains(word)),
        None => !expected_failures::is_left_out(list, test),
    };
    let lab = Fixture::new(IMAGES);
    let stand_ins = put_dockerd_stand_in(&lab);
    let mut outcomes = Vec::new();
    for package in PACKAGES {
        let dir = integration.join(package);
        let names = run(&lab, &dir, "-test.list=^Test", Isolation::Apart, &stand_ins);
        assert!(names.contains("\nTest"), "moby's {package} lists no tests: {names}");
        let tests = names.lines().filter(|line| line.starts_with("Test"));
        for (name, test) in
            tests.map(|name| (name, format!("{package} {name}"))).filter(|it| is_chosen(&it.1))
        {
            let place = if ON_THE_NODE.contains(&name) { Isolation::Node } else { Isolation::Apart };
            let said = run(&lab, &dir, &format!("-test.run=^{name}$"), place, &stand_ins);
            choice.iter().for_each(|_| println!("## {test}\n{said}"));
            let trouble = trouble(name, &said);
            outcomes.push(Outcome { test, trouble });
        }
        println!("  moby: {package} has run");
    }
    let chosen = list.lines().filter(|line| !line.starts_with(' ') || is_chosen(line.trim()));
    expected_failures::compare("moby", &outcomes, &chosen.collect::<Vec<_>>().join("\n"));
}

/// Whether a test shares the node's network, mount and PID namespaces.
#[derive(Clone, Copy)]
enum Isolation {
    Node,
    Apart,
}

/// Runs a package's test binary with `argument` and returns its output.
fn run(lab: &Fixture, dir: &Path, argument: &str, place: Isolation, stand_ins: &Path) -> String {
    let node = lab.nodes.playground().nodes[0].holder().to_string();
    let (program, flags, machine) = match place {
        Isolation::Node => ("nsenter", vec!["--mount", "--wd=.", "--target", &node], ""),
        // The shell is PID 1, so its exit kills all remaining processes.
        Isolation::Apart => (
            "unshare",
            vec!["--net", "--uts", "--pid", "--kill-child", "--mount-proc"],
            include_str!("moby/machine.sh"),
        ),
    };
    let limit = TEST_TIMEOUT.as_secs();
    let script = format!(
        "{machine}\n./tests -test.v -test.timeout={limit}s \"$0\" > \"$GANTRY_RECORD\" 2>&1; exit $?"
    );
    let mut tests = Command::new(program);
    tests.args(flags).args(["sh", "-c", &script, argument]);
    tests.env("PATH", format!("{}:{}", stand_ins.display(), std::env::var("PATH").unwrap_or_default()));
    tests.env("DOCKER_INTEGRATION_DAEMON_DEST", lab.nodes.path("daemons"));
    let record = lab.record_of(dir, &tests, 2 * TEST_TIMEOUT);
    String::from_utf8_lossy(&std::fs::read(record).unwrap_or_default()).into_owned()
}

/// Extracts the failure reason from `go test` output. Returns `None` if the test passed.
fn trouble(name: &str, said: &str) -> Option<String> {
    let has_passed = said.lines().any(|line| line.starts_with(&format!("--- PASS: {name} ")));
    let reasons =
        said.lines().map(str::trim).filter(|line| line.contains(".go:") || line.starts_with("panic"));
    // The sources were moved after compilation, so assertions cannot quote them.
    let reasons = reasons.filter(|line| !line.contains("failed to parse source file"));
    (!has_passed).then(|| reasons.take(3).collect::<Vec<_>>().join(" | ").chars().take(400).collect())
}

/// Creates a `dockerd` for tests that start their own daemon. It runs Gantry's daemon, without the flags for
/// containerd. Its cgroups are removed with the playground's.
fn put_dockerd_stand_in(lab: &Fixture) -> PathBuf {
    let script = format!(
        "#!/bin/bash
flags=()
while [ $# -gt 0 ]; do
  case \"$1\" in
    --containerd|--containerd-namespace|--containerd-plugins-namespace) shift ;;
    --config-file) [ \"$2\" = /dev/null ] || flags+=(\"$1\" \"$2\"); shift ;;
    --data-root) flags+=(\"$1\" \"$2\" --cgroup-parent \"gantry-playground-{}-$(basename \"$(dirname \"$2\")\")\"); shift ;;
    *) flags+=(\"$1\") ;;
  esac
  shift
done
[ -z \"$DOCKER_TEST_RESOLV_CONF_PATH\" ] || mount --bind \"$DOCKER_TEST_RESOLV_CONF_PATH\" /etc/resolv.conf
exec {} daemon \"${{flags[@]}}\"
",
        lab.nodes.playground().name,
        gantry().display()
    );
    lab.put_program("dockerd", &script)
}

//! moby's own integration tests. They need a checkout of moby, because no package contains them, and
//! compiling them takes minutes. docs/docker-compatibility.md describes how to build them.

use super::expected::{Outcome, compare};
use super::images::Kind;
use super::lab::Lab;
use acceptance::nodes::gantry;
use acceptance::suite::Case;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// The environment variable that names the checkout.
const CHECKOUT: &str = "MOBY_CHECKOUT";
const PACKAGES: &[&str] = &["container", "image", "volume", "network", "system"];
/// The images, under the names that moby's tests look for before they pull.
const IMAGES: &[(&str, Kind)] = &[
    ("busybox:latest", Kind::Busybox),
    ("busybox:glibc", Kind::Busybox),
    ("hello-world:frozen", Kind::Hello),
    ("hello-world:amd64", Kind::Hello),
    ("hello-world:arm64", Kind::Hello),
    ("debian:bookworm-slim", Kind::Bash),
];

/// The case, or none without a checkout.
pub fn cases() -> &'static [Case<()>] {
    if std::env::var_os(CHECKOUT).is_some() {
        &[("moby_passes_its_own_tests", moby_passes_its_own_tests)]
    } else {
        &[]
    }
}

fn moby_passes_its_own_tests(_: &()) {
    let checkout = PathBuf::from(std::env::var_os(CHECKOUT).unwrap_or_default());
    let mut outcomes = Vec::new();
    for package in PACKAGES {
        let lab = Lab::new("moby", IMAGES);
        let programs = put_dockerd_stand_in(&lab);
        let folder = checkout.join("integration").join(package);
        // The excluded test panics on machines without CDI devices, which would end all other tests.
        let script = "\"$0\" -test.v -test.skip TestCDIInfoDiscoveredDevices > \"$GANTRY_RECORD\"; exit $?";
        // Tests leave daemons and containers behind. These end with the shell, which is their first process.
        let mut tests = Command::new("unshare");
        tests
            .args(["--pid", "--kill-child", "--mount-proc", "sh", "-c", script])
            .arg(folder.join(format!("{package}.test")));
        let path = std::env::var("PATH").unwrap_or_default();
        tests.env("PATH", format!("{}:{path}", programs.display()));
        tests.env("DOCKER_INTEGRATION_DAEMON_DEST", lab.nodes.path("daemons"));
        let record = lab.record_of(&folder, &tests, Duration::from_secs(900));
        let text = std::fs::read_to_string(&record).unwrap_or_default();
        outcomes.extend(read(package, &text));
    }
    compare("moby", &outcomes, include_str!("moby.txt"));
}

/// Reads the output of Go's test runner. Only whole tests count, not their subtests, whose lines are
/// indented.
fn read(package: &str, text: &str) -> Vec<Outcome> {
    let line = |line: &str| {
        let (word, rest) = line.strip_prefix("--- ")?.split_once(": ")?;
        let test = format!("{package} {}", rest.split(' ').next()?);
        Some(Outcome { test, trouble: (word != "PASS").then(|| word.to_lowercase()) })
    };
    text.lines().filter_map(line).collect()
}

/// Creates a `dockerd` for tests that start their own daemon. It runs Gantry's daemon in a new network
/// namespace, without the flags for containerd. Its cgroups are removed with the playground's.
fn put_dockerd_stand_in(lab: &Lab) -> PathBuf {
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
exec unshare --net --mount --uts sh -c 'ip link set lo up; exec \"$0\" \"$@\"' {} daemon \"${{flags[@]}}\"
",
        lab.nodes.playground().name,
        gantry().display()
    );
    lab.put_program("dockerd", &script)
}

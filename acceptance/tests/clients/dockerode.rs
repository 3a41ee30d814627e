//! Compatibility with dockerode (Node.js). Its npm package has no tests, so `dockerode.js` exercises the
//! documented usage. The test suite of dockerode-compose, by the same author, adds coverage.

use super::expected_failures::{Outcome, compare};
use super::fixture::Fixture;
use super::images::Kind;
use super::packages;
use acceptance::suite::{Case, full, require};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Environment variable that points to a dockerode checkout, which contains the upstream tests.
const CHECKOUT: &str = "DOCKERODE_CHECKOUT";

pub const CASES: &[Case<()>] = &[
    full("dockerode_works_as_documented", dockerode_works_as_documented),
    full("dockerode_compose_passes_its_own_tests", dockerode_compose_passes_its_own_tests),
    full("dockerode_passes_its_own_tests", dockerode_passes_its_own_tests).requires(|| {
        require(
            std::env::var_os(CHECKOUT).is_some(),
            "dockerode's package has no tests: set DOCKERODE_CHECKOUT to a checkout",
        )
    }),
];

const IMAGES: &[(&str, Kind)] = &[
    ("ubuntu:latest", Kind::Bash),
    ("busybox:latest", Kind::Busybox),
    ("hello-world:latest", Kind::Hello),
    ("wordpress:latest", Kind::Busybox),
    ("mysql:5.7", Kind::Busybox),
];

fn dockerode_works_as_documented(_: &()) {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients");
    let outcomes = run(&tests, "dockerode.js", &[]);
    compare("dockerode", &outcomes, "");
}

fn dockerode_compose_passes_its_own_tests(_: &()) {
    let package = packages::node().join("dockerode-compose");
    // The excluded tests build images, and each one's leftovers break the next.
    let outcomes = run(&package, "test/compose.js", &["--grep", "build|complex", "--invert"]);
    compare("dockerode-compose", &outcomes, "");
}

fn dockerode_passes_its_own_tests(_: &()) {
    let checkout = PathBuf::from(std::env::var_os(CHECKOUT).unwrap_or_default());
    let outcomes = run(&checkout, "test", &[]);
    compare("dockerode", &outcomes, include_str!("dockerode.txt"));
}

fn run(dir: &Path, tests: &str, flags: &[&str]) -> Vec<Outcome> {
    let lab = Fixture::new(IMAGES);
    let packages = packages::node();
    let reporter = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients/record.js");
    let mut mocha = Command::new("node");
    mocha.arg(packages.join("mocha/bin/mocha.js")).arg("--exit").arg("--reporter").arg(reporter);
    mocha.args(flags).arg(tests).env("NODE_PATH", packages);
    lab.run(dir, &mocha, Duration::from_secs(300))
}

//! Downloads the clients and their tests from their package registries into directories below `target/`.
//! Nothing is installed on the machine.

use acceptance::{fixtures, wait};
use std::path::PathBuf;
use std::process::Command;

/// Pinned, because new client versions may behave differently and need review.
const PYTHON: &str = include_str!("python-packages.txt");
/// The clients and their test dependencies. Unlike dockerode, dockerode-compose ships its tests.
const NODE: &[&str] = &[
    "dockerode@5.0.1",
    "dockerode-compose@1.4.0",
    "mocha@11.7.5",
    "chai@4.5.0",
    "bluebird@3.7.2",
    "memorystream@0.3.1",
];

/// Returns the Python package directory, for `PYTHONPATH`.
pub fn python() -> PathBuf {
    fixtures::cached("python-clients", PYTHON, |dir| {
        std::fs::create_dir(dir).unwrap_or_else(|e| panic!("create {}: {e}", dir.display()));
        let list = dir.join("packages.txt");
        std::fs::write(&list, PYTHON).unwrap_or_else(|e| panic!("write {}: {e}", list.display()));
        // The list is complete, so pip need not resolve dependencies.
        wait::stdout(
            pip("install")
                .args(["--root-user-action=ignore", "--no-deps", "--no-compile", "--target"])
                .arg(dir)
                .arg("-r")
                .arg(list),
        );
    })
}

/// Returns the unpacked source distribution of `package` (`NAME==VERSION`), which contains its tests.
pub fn python_source(package: &str) -> PathBuf {
    let dir = fixtures::cached("python-source", package, |dir| {
        wait::stdout(
            pip("download").args(["--no-deps", "--no-binary", ":all:", "--dest"]).arg(dir).arg(package),
        );
        let archive = dir.join(format!("{}.tar.gz", package.replace("==", "-")));
        wait::stdout(Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(dir));
    });
    dir.join(package.replace("==", "-"))
}

/// Returns the Node.js package directory, for `NODE_PATH`.
pub fn node() -> PathBuf {
    fixtures::npm("node-clients", NODE).join("node_modules")
}

fn pip(operation: &str) -> Command {
    let mut command = Command::new("python3");
    command.args(["-m", "pip", operation, "--quiet", "--disable-pip-version-check"]);
    command
}

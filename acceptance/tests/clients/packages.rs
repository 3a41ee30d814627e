//! Downloads the clients and their tests from their package registries into directories below `target/`.
//! Nothing is installed on the machine.

use acceptance::{fixtures, wait};
use std::path::PathBuf;
use std::process::Command;

/// The versions are pinned: a new version of a client may behave differently, so somebody has to look at it
/// first.
const PYTHON: &str = include_str!("python-packages.txt");
/// The package of dockerode-compose contains its tests, that of dockerode does not. The others are packages
/// that the tests need.
const NODE: &[&str] = &[
    "dockerode@5.0.1",
    "dockerode-compose@1.4.0",
    "mocha@11.7.5",
    "chai@4.5.0",
    "bluebird@3.7.2",
    "memorystream@0.3.1",
];

/// Directory of the Python packages, for `PYTHONPATH`.
pub fn python() -> PathBuf {
    fixtures::cached("python-clients", PYTHON, |folder| {
        std::fs::create_dir(folder).unwrap_or_else(|e| panic!("create {}: {e}", folder.display()));
        let list = folder.join("packages.txt");
        std::fs::write(&list, PYTHON).unwrap_or_else(|e| panic!("write {}: {e}", list.display()));
        // The list is complete, so pip need not resolve dependencies.
        wait::stdout(
            pip("install")
                .args(["--root-user-action=ignore", "--no-deps", "--no-compile", "--target"])
                .arg(folder)
                .arg("-r")
                .arg(list),
        );
    })
}

/// Directory of a client's source package, which contains its tests. `package` is written as in the list,
/// `NAME==VERSION`.
pub fn python_source(package: &str) -> PathBuf {
    let folder = fixtures::cached("python-source", package, |folder| {
        wait::stdout(
            pip("download").args(["--no-deps", "--no-binary", ":all:", "--dest"]).arg(folder).arg(package),
        );
        let archive = folder.join(format!("{}.tar.gz", package.replace("==", "-")));
        wait::stdout(Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(folder));
    });
    folder.join(package.replace("==", "-"))
}

/// Directory of the Node.js packages, for `NODE_PATH`.
pub fn node() -> PathBuf {
    fixtures::npm("node-clients", NODE).join("node_modules")
}

fn pip(act: &str) -> Command {
    let mut command = Command::new("python3");
    command.args(["-m", "pip", act, "--quiet", "--disable-pip-version-check"]);
    command
}

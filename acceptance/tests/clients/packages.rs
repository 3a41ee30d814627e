//! Downloads the clients and their tests from their package registries into directories below `target/`.
//! Nothing is installed on the machine.

use std::path::{Path, PathBuf};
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
    kept("python", PYTHON, |folder| {
        let list = folder.join("packages.txt");
        std::fs::write(&list, PYTHON).unwrap_or_else(|e| panic!("write {}: {e}", list.display()));
        // The list is complete, so pip need not resolve dependencies.
        run(pip("install")
            .args(["--root-user-action=ignore", "--no-deps", "--no-compile", "--target"])
            .arg(folder)
            .arg("-r")
            .arg(list));
    })
}

/// Directory of a client's source package, which contains its tests. `package` is written as in the list,
/// `NAME==VERSION`.
pub fn python_source(package: &str) -> PathBuf {
    let folder = kept(&package.replace("==", "-"), package, |folder| {
        run(pip("download").args(["--no-deps", "--no-binary", ":all:", "--dest"]).arg(folder).arg(package));
        let archive = folder.join(format!("{}.tar.gz", package.replace("==", "-")));
        run(Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(folder));
    });
    folder.join(package.replace("==", "-"))
}

/// Directory of the Node.js packages, for `NODE_PATH`.
pub fn node() -> PathBuf {
    let folder = kept("node", &NODE.join(" "), |folder| {
        let mut npm = Command::new("npm");
        npm.args([
            "install",
            "--no-audit",
            "--no-fund",
            "--no-save",
            "--ignore-scripts",
            "--omit=optional",
            "--prefix",
        ]);
        run(npm.arg(folder).args(NODE));
    });
    folder.join("node_modules")
}

fn pip(act: &str) -> Command {
    let mut command = Command::new("python3");
    command.args(["-m", "pip", act, "--quiet", "--disable-pip-version-check"]);
    command
}

/// A directory that is filled once for each `content`. It appears only when it is complete.
pub fn kept(name: &str, content: &str, fill: impl FnOnce(&Path)) -> PathBuf {
    use std::hash::{DefaultHasher, Hash, Hasher};
    let mut hasher = DefaultHasher::new();
    content.hash(&mut hasher);
    let all = Path::new(env!("CARGO_TARGET_TMPDIR")).join("clients");
    let folder = all.join(format!("{name}-{:016x}", hasher.finish()));
    let _turn = acceptance::packages::turn(&folder);
    if !folder.exists() {
        let new =
            tempfile::tempdir_in(&all).unwrap_or_else(|e| panic!("make a folder in {}: {e}", all.display()));
        fill(new.path());
        std::fs::rename(new.keep(), &folder).unwrap_or_else(|e| panic!("make {}: {e}", folder.display()));
    }
    folder
}

/// A registry answers within seconds or, if it is down, never.
fn run(command: &mut Command) {
    let mut limited = Command::new("timeout");
    limited.args(["--kill-after=5", "180"]).arg(command.get_program()).args(command.get_args());
    let output = limited.output().unwrap_or_else(|e| panic!("start {limited:?}: {e}"));
    let told = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{limited:?}: {}\n{told}", output.status);
}

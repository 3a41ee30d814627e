//! Bundles the dashboard's web assets with npm for embedding in the executable.

use crate::{Outcome, root, run};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;
use std::{fs, io};

/// Rebuilds the bundle if its sources have changed. Without npm, Gantry is built without the dashboard.
pub fn bundle() -> Outcome {
    let web = root().join("crates/serve/dashboard/web");
    let page = root().join("crates/serve/dashboard/dist/index.html.gz");
    let made = fs::metadata(&page).and_then(|file| file.modified()).ok();
    if made.is_some_and(|made| newest(&web).is_ok_and(|newest| newest <= made)) {
        return Ok(());
    }
    let npm = |args: &[&str]| {
        let mut command = Command::new("npm");
        command.args(args).current_dir(&web);
        command
    };
    if npm(&["--version"]).output().is_err() {
        eprintln!("xtask: Node.js and npm are not installed; building without the dashboard");
        return Ok(());
    }
    if !web.join("node_modules").exists() || newest_of(&[web.join("package-lock.json")]) > made {
        run(&mut npm(&["ci", "--engine-strict", "--ignore-scripts", "--no-audit", "--no-fund"]))?;
    }
    run(&mut npm(&["run", "build"]))
}

/// Returns the latest modification time of the sources.
fn newest(web: &Path) -> io::Result<SystemTime> {
    let mut files =
        BTreeSet::from([web.join("package.json"), web.join("package-lock.json"), web.join("build.mjs")]);
    let mut directories = vec![web.join("src")];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            match path.is_dir() {
                true => directories.push(path),
                false => drop(files.insert(path)),
            }
        }
    }
    let files: Vec<PathBuf> = files.into_iter().collect();
    newest_of(&files).ok_or_else(|| io::Error::other("no source files found"))
}

fn newest_of(files: &[PathBuf]) -> Option<SystemTime> {
    files.iter().filter_map(|file| fs::metadata(file).and_then(|file| file.modified()).ok()).max()
}

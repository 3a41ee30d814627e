//! `cargo xtask reproduce`: builds the release twice, with different source and Cargo home paths, and checks
//! that the results are byte-identical.

use crate::arch::HOST;
use crate::build::{self, Profile};
use crate::package::tree::{self, Tree};
use crate::{Outcome, cargo, package, printed, root, run};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Compares the packages. `--runtime` compares only gantry-runtime, which takes a tenth of the time.
pub fn run_all(args: &[String]) -> Outcome {
    let (command, products): (&[&str], Vec<PathBuf>) = match args {
        [] => {
            let packages = package::PRODUCTS.map(|name| Path::new("dist/release/package").join(name));
            (&["package"], packages.to_vec())
        }
        [flag] if flag == "--runtime" => {
            (&["build-runtime"], vec![build::static_path(Profile::Release, HOST).join("gantry-runtime")])
        }
        _ => return Err("usage: cargo xtask reproduce [--runtime]".to_owned()),
    };
    let epoch = package::epoch()?.to_string();
    let xtask = || {
        let mut xtask = cargo();
        xtask.arg("xtask").args(command).env("SOURCE_DATE_EPOCH", &epoch);
        xtask
    };
    run(&mut xtask())?;
    let other = Tree::fresh(build::target().join("reproduce"))?;
    copy_sources(&other.directory("other sources")?)?;
    other.link("cargo", &build::cargo_home().to_string_lossy())?;
    let mut again = xtask();
    again.current_dir(other.path("other sources")).env("CARGO_TARGET_DIR", other.path("built"));
    run(again.env("CARGO_HOME", other.path("cargo")))?;
    for product in products {
        let both = [build::target().join(&product), other.path("built").join(&product)];
        run(Command::new("sha256sum").args(&both))?;
        run(Command::new("cmp").args(&both))
            .map_err(|e| format!("{e}\nthe builds differ; both were kept for inspection"))?;
    }
    println!("the builds are identical");
    tree::remove(&other.path(""))
}

/// Copies the working tree, excluding files that Git ignores.
fn copy_sources(to: &Path) -> Outcome {
    let mut git = Command::new("git");
    git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]).current_dir(root());
    let listed = printed(&mut git)?;
    let files = listed.split_terminator('\0').filter(|file| root().join(file).exists());
    printed(
        Command::new("cp")
            .args(["--parents", "--no-dereference", "-t"])
            .arg(to)
            .args(files)
            .current_dir(root()),
    )
    .map(drop)
}

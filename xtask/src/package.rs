//! `cargo xtask package`: the two Debian packages and the plain archive, from the executables and from `packaging/`.
//!
//! Their bytes depend only on those and on the time of the last commit: files are sorted, belong to root and have that time.

mod contents;
mod deb;
pub mod sbom;
pub mod tree;

use crate::build::{self, Artifacts, Profile};
use crate::{Outcome, packages, printed, root, run};
use std::path::{Path, PathBuf};
use std::process::Command;
use tree::Tree;

/// The files that are made.
pub const PRODUCTS: [&str; 3] = ["gantry.deb", "gantry-docker.deb", "gantry.tar.gz"];

/// What the packages are made of, and how.
struct Source<'a> {
    built: &'a Artifacts,
    profile: Profile,
    /// Seconds since 1970 of the last commit.
    epoch: u64,
    /// The workspace's version, and that time. So apt takes each later build for an upgrade.
    version: String,
}

/// Builds the executables, and packs them. `--debug` takes those of the tests.
pub fn run_all(args: &[String]) -> Outcome {
    let profile = match args {
        [] => Profile::Release,
        [flag] if flag == "--debug" => Profile::Dev,
        _ => return Err("package takes no argument but --debug".to_owned()),
    };
    let directory = make(&build::all(profile)?, profile)?;
    run(Command::new("sha256sum").args(PRODUCTS.map(|name| directory.join(name))))
}

/// Packs finished executables. Returns the directory of the [`PRODUCTS`].
pub fn make(built: &Artifacts, profile: Profile) -> Result<PathBuf, String> {
    if profile == Profile::Release && !root().join("crates/serve/dashboard/dist/index.html.gz").exists() {
        return Err("a package needs the panel: install npm".to_owned());
    }
    packages::install(packages::FOR_PACKAGES)?;
    let epoch = epoch()?;
    let version = format!("{}+{}", env!("CARGO_PKG_VERSION"), date(epoch, "+%Y%m%d%H%M%S")?);
    let source = Source { built, profile, epoch, version };
    // The products appear together, so a failure leaves none of an earlier build.
    let directory = built.directory.join("package");
    tree::remove(&directory)?;
    let half = Tree::fresh(built.directory.join("package.half"))?;
    let work = Tree::fresh(half.path("work"))?;
    let shared = contents::shared(&source, &work)?;
    deb::gantry(&source, &shared, &work, &half.path(PRODUCTS[0]))?;
    deb::gantry_docker(&source, &work, &half.path(PRODUCTS[1]))?;
    archive(&source, &shared, &work, &half.path(PRODUCTS[2]))?;
    tree::remove(&work.path(""))?;
    std::fs::rename(half.path(""), &directory)
        .map_err(|e| format!("rename to {}: {e}", directory.display()))?;
    Ok(directory)
}

/// The time of all files: SOURCE_DATE_EPOCH, or that of the last commit.
pub fn epoch() -> Result<u64, String> {
    let text = match std::env::var("SOURCE_DATE_EPOCH") {
        Ok(text) => text,
        Err(_) => printed(Command::new("git").args(["log", "-1", "--format=%ct"]).current_dir(root()))
            .map_err(|e| format!("{e}\noutside a clone, set SOURCE_DATE_EPOCH"))?,
    };
    text.trim().parse().map_err(|_| format!("SOURCE_DATE_EPOCH is {text:?}: expected seconds since 1970"))
}

fn date(epoch: u64, format: &str) -> Result<String, String> {
    let text = printed(
        Command::new("date").args(["--utc", &format!("--date=@{epoch}"), format]).env("LC_ALL", "C"),
    )?;
    Ok(text.trim().to_owned())
}

/// The archive is for /usr/local: `tar -xf gantry.tar.gz -C /usr/local --strip-components 1`.
fn archive(source: &Source<'_>, shared: &Tree, work: &Tree, product: &Path) -> Outcome {
    let tree = Tree::fresh(work.path("archive/gantry"))?;
    tree.link_all(shared, "")?;
    tree.write("share/doc/gantry/LICENSE", tree::read(&root().join("LICENSE"))?)?;
    contents::units(&tree, "", "/usr/local/bin")?;
    contents::completions(&source.built.directory.join("gantry"), &tree, "share", "site-functions")?;
    tree.settle(source.epoch)?;
    let level = if source.profile == Profile::Release { "-9" } else { "-1" };
    let mut tar = Command::new("tar");
    tar.args(["--create", "--format=gnu", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.arg(format!("--use-compress-program=gzip --no-name {level}")).env_remove("TAR_OPTIONS");
    run(tar.arg("--file").arg(product).arg("--directory").arg(work.path("archive")).arg("gantry"))
}

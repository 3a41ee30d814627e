//! `cargo xtask package`: builds two Debian packages and a tarball from the executables and `packaging/`.
//!
//! The output is reproducible: files are sorted, owned by root and stamped with the last commit's time.

mod contents;
mod deb;
pub mod release;
mod rpm;
pub mod sbom;
pub mod tree;

use crate::arch::{Arch, HOST};
use crate::build::{self, Artifacts, Profile};
use crate::{Outcome, packages, printed, root, run};
use std::path::{Path, PathBuf};
use std::process::Command;
use tree::Tree;

/// The output file names.
pub const PRODUCTS: [&str; 3] = ["gantry.deb", "gantry-docker.deb", "gantry.tar.gz"];

/// Inputs and settings for packaging.
struct Source<'a> {
    built: &'a Artifacts,
    arch: Arch,
    profile: Profile,
    /// Unix timestamp of the last commit.
    epoch: u64,
    /// The version of the packages.
    version: String,
}

/// Builds and packages the executables. `--debug` uses the dev profile, and `--arch` cross-builds.
pub fn run_all(mut args: &[String]) -> Outcome {
    let (mut arch, mut profile) = (HOST, Profile::Release);
    loop {
        match args {
            [] => break,
            [flag, rest @ ..] if flag == "--debug" => (profile, args) = (Profile::Dev, rest),
            [flag, name, rest @ ..] if flag == "--arch" => (arch, args) = (Arch::parse(name)?, rest),
            _ => return Err("usage: cargo xtask package [--debug] [--arch NAME]".to_owned()),
        }
    }
    let directory = build(arch, profile)?;
    run(Command::new("sha256sum").args(PRODUCTS.map(|name| directory.join(name))))
}

/// Builds and packages the executables, and returns the directory containing the [`PRODUCTS`].
pub fn build(arch: Arch, profile: Profile) -> Result<PathBuf, String> {
    make(&build::for_arch(profile, arch)?, arch, profile)
}

/// Packages prebuilt executables and returns the directory containing the [`PRODUCTS`].
pub fn make(built: &Artifacts, arch: Arch, profile: Profile) -> Result<PathBuf, String> {
    packages::install(packages::FOR_PACKAGES)?;
    let epoch = epoch()?;
    let source = Source { built, arch, profile, epoch, version: snapshot_version(epoch)? };
    // Publish all outputs with one rename, so that a failure never leaves stale or partial ones.
    let directory = built.directory.join("package");
    tree::remove(&directory)?;
    let half = Tree::fresh(built.directory.join("package.half"))?;
    let work = Tree::fresh(half.path("work"))?;
    write_products(&source, &work, &half)?;
    tree::remove(&work.path(""))?;
    tree::rename(&half.path(""), &directory)?;
    Ok(directory)
}

/// Writes the [`PRODUCTS`] to `output`, and returns the files that they share.
fn write_products(source: &Source<'_>, work: &Tree, output: &Tree) -> Result<Tree, String> {
    if source.profile == Profile::Release
        && !root().join("crates/serve/dashboard/dist/index.html.gz").exists()
    {
        return Err("release packages must include the dashboard; install Node.js 26 to build it".to_owned());
    }
    let shared = contents::shared(source, work)?;
    deb::gantry(source, &shared, work, &output.path(PRODUCTS[0]))?;
    deb::gantry_docker(source, work, &output.path(PRODUCTS[1]))?;
    archive(source, &shared, work, &output.path(PRODUCTS[2]))?;
    Ok(shared)
}

/// Returns the workspace version plus the commit time, so that apt treats each later build as an upgrade.
fn snapshot_version(epoch: u64) -> Result<String, String> {
    Ok(format!("{}+{}", env!("CARGO_PKG_VERSION"), date(epoch, "+%Y%m%d%H%M%S")?))
}

/// Returns the timestamp for all files: `SOURCE_DATE_EPOCH` if set, otherwise the last commit's time.
pub fn epoch() -> Result<u64, String> {
    let text = match std::env::var("SOURCE_DATE_EPOCH") {
        Ok(text) => text,
        Err(_) => printed(Command::new("git").args(["log", "-1", "--format=%ct"]).current_dir(root()))
            .map_err(|e| format!("{e}\nset SOURCE_DATE_EPOCH to build outside a Git checkout"))?,
    };
    text.trim()
        .parse()
        .map_err(|_| format!("invalid SOURCE_DATE_EPOCH {text:?}: expected a Unix timestamp in seconds"))
}

fn date(epoch: u64, format: &str) -> Result<String, String> {
    let text = printed(
        Command::new("date").args(["--utc", &format!("--date=@{epoch}"), format]).env("LC_ALL", "C"),
    )?;
    Ok(text.trim().to_owned())
}

/// Builds the tarball, which is installed with `tar -xf gantry.tar.gz -C /usr/local --strip-components 1`.
fn archive(source: &Source<'_>, shared: &Tree, work: &Tree, product: &Path) -> Outcome {
    let tree = Tree::fresh(work.path("archive/gantry"))?;
    tree.link_all(shared, "")?;
    tree.write("share/doc/gantry/LICENSE", tree::read(&root().join("LICENSE"))?)?;
    contents::units(&tree, "", "/usr/local/bin")?;
    contents::completions(
        source.arch,
        &source.built.directory.join("gantry"),
        &tree,
        "share",
        "site-functions",
    )?;
    pack(source, &tree, product)
}

/// Writes a reproducible tarball of a tree whose directory is named `gantry`.
fn pack(source: &Source<'_>, tree: &Tree, product: &Path) -> Outcome {
    tree.settle(source.epoch)?;
    let level = source.profile.gzip_level();
    let mut tar = Command::new("tar");
    tar.args(["--create", "--format=gnu", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.arg(format!("--use-compress-program=gzip --no-name -{level}")).env_remove("TAR_OPTIONS");
    run(tar.arg("--file").arg(product).arg("--directory").arg(tree.path("..")).arg("gantry"))
}

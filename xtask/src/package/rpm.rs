//! Builds the RPM package `gantry`.

use super::Source;
use super::contents::{self, given};
use super::tree::Tree;
use crate::{Outcome, printed};
use std::process::Command;

/// These keep rpmbuild from changing the executables, and make the package reproducible.
const MACROS: [&str; 6] = [
    "__os_install_post %{nil}",
    "_build_id_links none",
    "_buildhost gantry.invalid",
    "clamp_mtime_to_source_date_epoch 1",
    "use_source_date_epoch_as_buildtime 1",
    "_rpmfilename gantry.rpm",
];

/// Writes the unsigned package to `work`, as `gantry.rpm`.
pub fn gantry(source: &Source<'_>, shared: &Tree, work: &Tree) -> Outcome {
    let tree = Tree::fresh(work.path("rpm-root"))?;
    tree.link_all(shared, "usr")?;
    contents::units(&tree, "usr/", "/usr/bin")?;
    contents::completions(source.arch, &shared.path("bin/gantry"), &tree, "usr/share", "site-functions")?;
    tree.write("usr/share/doc/gantry/LICENSE", super::tree::read(&crate::root().join("LICENSE"))?)?;
    tree.directory("etc/gantry")?;
    tree.settle(source.epoch)?;
    work.write("gantry.spec", given("rpm/gantry.spec")?.replace("@VERSION@", &source.version))?;
    let mut command = Command::new("rpmbuild");
    command.args(["-bb", "--target", source.arch.cpu, "--buildroot"]).arg(tree.path(""));
    let places =
        [("_topdir", work.path("rpm")), ("_dbpath", work.path("rpm/db")), ("_rpmdir", work.path(""))];
    let places = places.map(|(name, path)| format!("{name} {}", path.display()));
    let payload = format!("_binary_payload w{}.gzdio", source.profile.gzip_level());
    for definition in MACROS.into_iter().chain(places.iter().chain([&payload]).map(String::as_str)) {
        command.args(["--define", definition]);
    }
    printed(command.arg(work.path("gantry.spec")).env("SOURCE_DATE_EPOCH", source.epoch.to_string()))
        .map(drop)
}

//! The files of a node after a power failure: the current build starts with what the older build left on
//! disk.
//!
//! Without an older build, the suite uses the archive beside this file. `GANTRY_SAVE=1`, together with an
//! older build, replaces that archive.

use crate::builds::{before, bind, is_upgrade};
use crate::containers;
use acceptance::image::{Image, sample_rootfs};
use acceptance::nodes::{IMAGE, Nodes, Setup};
use acceptance::suite::Case;
use acceptance::wait;
use gantry_cli::playground::Node;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The cases.
pub const CASES: &[Case<()>] =
    &[("a_node_starts_on_the_files_of_the_build_before", a_node_starts_on_the_files_of_the_build_before)];

/// The files that the build of commit 9637184 left.
const SAVED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/upgrade/node.tar.zst");
/// The directory in which that node ran. Its records contain absolute paths.
const PLACE: &str = "/var/lib/gantry-playground/files/node1";

fn a_node_starts_on_the_files_of_the_build_before(_: &()) {
    let archive = if is_upgrade() { left_by_the_build_before() } else { PathBuf::from(SAVED) };
    let nodes = Nodes::up("files", 1);
    let node = node(&nodes);
    let _place = (!is_upgrade()).then(|| Place::show(&nodes, &node.data));
    power_off(&nodes);
    for folder in [&node.data, &node.run] {
        clear(folder);
    }
    tar(&["-x", "-C"], &node.data, &archive, &[]);
    nodes.playground().set_link(1, true).unwrap_or_else(|e| panic!("{e}"));
    nodes.start_daemon(1);

    let docker = nodes.docker(1);
    wait::until("what is always started runs", Duration::from_secs(30), || {
        let state = docker.inspect("shop")["State"].clone();
        wait::that(state["Running"] == true, state.to_string())
    });
    let address = format!("http://{}:8051/", nodes.address(1));
    wait::until("its port answers", Duration::from_secs(30), || acceptance::request::get(&address));
    assert_eq!(docker.inspect("looker")["State"]["Status"], "exited");
    docker.ok("start looker guest");
    docker.ok("exec -d looker sleep 600");
    containers::running_can_be_used(docker);
    containers::all_can_be_used(docker);
    assert_eq!(docker.ok(&format!("run --rm {IMAGE} echo alive")), "alive");
}

fn node(nodes: &Nodes) -> Node {
    nodes.playground().node(1).unwrap_or_else(|e| panic!("{e}")).clone()
}

fn power_off(nodes: &Nodes) {
    nodes.playground().kill_node(1).unwrap_or_else(|e| panic!("{e}"));
}

/// Runs a node of the older build, fills it, and returns an archive of its files.
fn left_by_the_build_before() -> PathBuf {
    let nodes = Setup::new("files", 1).run_by(before()).up();
    let node = node(&nodes);
    let image = Image::new(&sample_rootfs()).change("ENV PATH=/usr/bin:/bin");
    image.import(nodes.docker(1), IMAGE);
    containers::make(nodes.docker(1), IMAGE);
    power_off(&nodes);
    let archive = std::env::temp_dir().join("gantry-node-before.tar.zst");
    let archive = if std::env::var_os("GANTRY_SAVE").is_some() { PathBuf::from(SAVED) } else { archive };
    tar(&["-c", "-C"], &node.data, &archive, &["."]);
    archive
}

/// Makes the files visible to the node at the paths that its records contain. With `GANTRY_SUITE_TAG` they
/// are in another directory.
struct Place;

impl Place {
    fn show(nodes: &Nodes, data: &Path) -> Self {
        if data != Path::new(PLACE) {
            std::fs::create_dir_all(PLACE).unwrap_or_else(|e| panic!("make {PLACE}: {e}"));
            bind(nodes, 1, data, Path::new(PLACE));
        }
        Self
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        // This removes the directory only if it is empty. Otherwise it may belong to somebody else.
        let _ = std::fs::remove_dir(PLACE);
    }
}

fn clear(folder: &Path) {
    let entries = std::fs::read_dir(folder).unwrap_or_else(|e| panic!("list {}: {e}", folder.display()));
    for path in entries.flatten().map(|entry| entry.path()) {
        let gone = if path.is_dir() && !path.is_symlink() {
            std::fs::remove_dir_all(&path)
        } else {
            std::fs::remove_file(&path)
        };
        gone.unwrap_or_else(|e| panic!("remove {}: {e}", path.display()));
    }
}

/// Runs tar with options for everything that a layer may contain: numeric owners, extended attributes, sparse
/// files.
fn tar(act: &[&str], folder: &Path, archive: &Path, what: &[&str]) {
    let mut command = Command::new("tar");
    command.args(act).arg(folder).args([
        "--zstd",
        "--numeric-owner",
        "--xattrs",
        "--xattrs-include=*",
        "--sparse",
    ]);
    command.arg("-f").arg(archive).args(what);
    let output = wait::output(&mut command).unwrap_or_else(|e| panic!("start tar: {e}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}

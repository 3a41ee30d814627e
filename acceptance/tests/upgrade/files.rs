//! The current build starts from the state that an older build left on disk after a power failure.

use crate::upgrade::builds::{before, bind, install_current};
use crate::upgrade::containers;
use acceptance::image::{Image, sample_rootfs};
use acceptance::nodes::{IMAGE, Nodes, Setup};
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use gantry_cli::playground::Node;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<()>] = &[
    case("a node starts on saved files after a power failure", from_saved_files),
    full("a node starts on the files of the previous build after a power failure", from_the_previous_build),
];

/// A node's data directory, as written by commit 9637184.
const SAVED_ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/upgrade/node.tar.zst");
/// The archived node's original data directory. Its records contain absolute paths.
const SAVED_DATA_DIR: &str = "/var/lib/gantry-playground/files/node1";

fn from_saved_files(_: &()) {
    let nodes = Nodes::up(1);
    let node = node(&nodes);
    let _place = DataDirMount::show(&nodes, &node.data);
    power_off(&nodes);
    clear(&node.data);
    extract(Path::new(SAVED_ARCHIVE), &node.data);
    power_on_and_check(&nodes);
}

fn from_the_previous_build(_: &()) {
    let nodes = Setup::new(1).run_by(before()).up();
    Image::new(&sample_rootfs()).change("ENV PATH=/usr/bin:/bin").import(nodes.docker(1), IMAGE);
    containers::make(nodes.docker(1), IMAGE);
    install_current(&nodes, 1);
    power_off(&nodes);
    power_on_and_check(&nodes);
}

fn power_on_and_check(nodes: &Nodes) {
    clear(&node(nodes).run);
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

/// A bind mount that exposes the archived files at their original path.
struct DataDirMount;

impl DataDirMount {
    fn show(nodes: &Nodes, data: &Path) -> Self {
        std::fs::create_dir_all(SAVED_DATA_DIR).unwrap_or_else(|e| panic!("make {SAVED_DATA_DIR}: {e}"));
        bind(nodes, 1, data, Path::new(SAVED_DATA_DIR));
        Self
    }
}

impl Drop for DataDirMount {
    fn drop(&mut self) {
        // Only empty directories are removed.
        Path::new(SAVED_DATA_DIR).ancestors().take(2).for_each(|path| drop(std::fs::remove_dir(path)));
    }
}

/// Removes the contents of a directory.
pub fn clear(dir: &Path) {
    let entries = std::fs::read_dir(dir).unwrap_or_else(|e| panic!("list {}: {e}", dir.display()));
    for path in entries.flatten().map(|entry| entry.path()) {
        let gone = if path.is_dir() && !path.is_symlink() {
            std::fs::remove_dir_all(&path)
        } else {
            std::fs::remove_file(&path)
        };
        gone.unwrap_or_else(|e| panic!("remove {}: {e}", path.display()));
    }
}

/// Extracts everything that a layer may contain: numeric owners, extended attributes and sparse files.
fn extract(archive: &Path, directory: &Path) {
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--zstd", "--numeric-owner", "--xattrs", "--xattrs-include=*", "--sparse"]);
    wait::stdout(tar.arg("--directory").arg(directory).arg("--file").arg(archive));
}

//! A node is upgraded, and starts from the state on its disk after a power failure.

use crate::upgrade::builds::{before, install_current};
use crate::upgrade::containers;
use acceptance::image::{Image, sample_rootfs};
use acceptance::nodes::{IMAGE, Setup};
use acceptance::suite::{Case, case};
use acceptance::wait;
use std::path::Path;
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<()>] = &[case("an upgraded node starts after a power failure", |()| power_failure())];

fn power_failure() {
    let setup = Setup::new(1);
    let before = before(&setup);
    let nodes = &setup.run_by(before.clone()).up();
    Image::new(&sample_rootfs()).change("ENV PATH=/usr/bin:/bin").import(nodes.docker(1), IMAGE);
    containers::make(nodes.docker(1), IMAGE);
    install_current(nodes, 1, &before);
    nodes.playground().kill_node(1).unwrap_or_else(|e| panic!("{e}"));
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

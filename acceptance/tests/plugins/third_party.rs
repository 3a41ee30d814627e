//! Third-party plugins. Both create FUSE mounts in their own namespace, which requires mount propagation.

use crate::plugins::{Fixture, WAIT_TIMEOUT};
use acceptance::suite::{Case, case, full};
use acceptance::{fixtures, plugin, wait};
use serde_json::{Value, json};
use std::process::Command;

pub const CASES: &[Case<()>] =
    &[case("rclone serves volumes", rclone), full("easyfuse serves volumes", easyfuse)];

const SOCKET: &str = "/run/docker/plugins/p.sock";

fn rclone(_: &()) {
    let program =
        ["/usr/bin/rclone", "serve", "docker", "--base-dir=/mnt", "--socket-addr", SOCKET, "--no-spec"];
    serves(plugin::config("volumedriver", &program), "-o remote=/remote -o allow-other=true");
}

fn easyfuse(_: &()) {
    let installed = fixtures::built_by("easyfuse-0.2.1", |dir| {
        let mut pip = Command::new("/usr/bin/python3");
        pip.args(["-m", "pip", "install", "--quiet", "docker-volume-easyfuse==0.2.1", "--target"]).arg(dir);
        pip
    });
    let mut config =
        plugin::config("volumedriver", &["/usr/bin/python3", "-m", "easyfuse", "-s", SOCKET, "-m", "/mnt"]);
    config["workdir"] = "/easyfuse".into();
    config["mounts"].as_array_mut().unwrap().push(plugin::mount(&installed, "/easyfuse", "ro"));
    serves(config, "-o device=bindfs#/remote");
}

/// Exercises a volume backed by the plugin's `/remote` directory.
fn serves(mut config: Value, options: &str) {
    let bench = Fixture::new(&["--plugin-timeout=30"]).with_image();
    let (docker, remote) = (bench.docker(), bench.nodes.path("remote"));
    std::fs::create_dir(&remote).unwrap();
    std::fs::write(remote.join("there"), "from afar").unwrap();
    config["mounts"].as_array_mut().unwrap().push(plugin::mount(&remote, "/remote", "rw"));
    config["linux"] = json!({ "capabilities": ["CAP_SYS_ADMIN"], "devices": [{ "path": "/dev/fuse" }] });
    config["propagatedMount"] = "/mnt".into();
    bench.create(docker, "theirs", &config);
    docker.ok("plugin enable theirs");
    docker.ok(&format!("volume create -d theirs {options} data"));
    docker.ok("run -d --name box -v data:/d sample:1");
    bench.restart();
    assert_eq!(docker.ok("run --rm -v data:/d sample:1 cat /d/there"), "from afar");
    docker.ok_args(&["exec", "box", "sh", "-c", "echo back >/d/here"]);
    wait::until("the file has arrived", WAIT_TIMEOUT, || {
        std::fs::read(remote.join("here")).map_err(|e| e.to_string())
    });
    docker.ok("rm -f box");
    docker.ok("volume rm data");
    assert_eq!(docker.ok("volume ls -q"), "");
    // Removing a plugin must not delete files through a remaining mount.
    docker.ok(&format!("volume create -d theirs {options} more"));
    docker.ok("run -d -v more:/d sample:1");
    docker.ok("plugin rm -f theirs");
    assert_eq!(std::fs::read_to_string(remote.join("here")).unwrap(), "back\n");
}

//! `gantry migrate` from a default, systemd-managed installation of Debian's Docker.

use crate::package::machine::Machine;
use acceptance::{fixtures, wait};
use std::process::Command;

const ENGINE: &str = "docker -H unix:///var/run/docker.sock info --format '{{.DockerRootDir}}'";
const STATES: &str = "systemctl is-active docker.service docker.socket || true";

/// Provides Debian's Docker and its missing dependencies to the machine, which has no network access.
pub fn bring_docker(machine: &Machine) {
    let downloaded = fixtures::built_by("docker-packages", |path| {
        let script = "mkdir \"$0\" && cd \"$0\" && apt-get -qq -o APT::Sandbox::User=root download docker.io containerd runc tini";
        let mut command = Command::new("sh");
        command.args(["-c", script]).arg(path);
        command
    });
    wait::stdout(Command::new("cp").arg("--recursive").arg(downloaded).arg(machine.path("srv/packages")));
    machine.ok(r#"mkdir -p /etc/docker
         echo '{"iptables": false, "live-restore": true, "exec-opts": ["native.cgroupdriver=cgroupfs"]}' >/etc/docker/daemon.json
         dpkg --force-depends --install /srv/packages/*.deb"#);
}

pub fn docker_rests_after_a_switch_also_after_a_boot(machine: &Machine) {
    crate::package::install(machine);
    bring_docker(machine);
    machine.ok("docker import image.tar sample
         docker run -d --name web --restart always --stop-signal KILL -v data:/data -v /var/run/docker.sock:/socket sample sleep 1000
         docker exec web sh -c 'echo docker >/data/file'
         systemd-run --unit shop --property Requires=docker.service sleep 1000");
    let refused = machine.try_run("gantry migrate docker --yes");
    assert!(refused.code == 1 && refused.out.contains("systemd would stop shop.service"), "{refused:?}");
    machine.ok("systemctl stop shop; gantry migrate docker --yes");
    assert_eq!(machine.ok(STATES), "inactive\ninactive");

    machine.power_off();
    machine.boot();
    machine.until("docker exec web sh -c 'test -S /socket && echo gantry >>/data/file'");
    assert_eq!(
        (machine.ok(ENGINE).as_str(), machine.ok(STATES).as_str()),
        ("/var/lib/gantry", "inactive\ninactive")
    );

    machine.ok("gantry migrate --back --yes");
    assert_eq!(
        (machine.ok(ENGINE).as_str(), machine.ok(STATES).as_str()),
        ("/var/lib/docker", "active\nactive")
    );
    assert_eq!(machine.ok("docker exec web cat /data/file"), "docker\ngantry");

    // The migration must not trigger Docker's socket activation.
    machine.ok("docker stop web; systemctl stop docker.service");
    assert!(machine.ok("gantry migrate docker --yes").contains("the stopped Docker"));
    machine.ok("gantry migrate --finish --yes; dpkg --purge docker.io containerd runc tini; rm -rf /var/lib/docker /etc/docker");
    assert_eq!(machine.ok("gantry restart web >/dev/null; gantry exec web cat /data/file"), "docker\ngantry");
}

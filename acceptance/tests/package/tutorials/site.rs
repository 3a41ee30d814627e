//! The network that the tutorials assume: servers in 192.0.2.0/24, Docker Hub and an ACME server.
//!
//! One extra machine stands in for the internet. It runs Pebble, and a registry under Docker Hub's hostname
//! with images built from Debian's packages.

use crate::package::machine::Machine;
use acceptance::{fixtures, forky, wait};
use std::path::Path;
use std::process::Command;

const MACHINE_PACKAGES: &[&str] = &["curl", "iproute2", "iptables", "openssh-server", "openssl", "restic"];
const IMAGE_PACKAGES: &str = "curl,gunicorn,nginx-light,postgresql,python3-flask,python3-psycopg2";

const HOSTS: &str = "127.0.0.1 localhost
192.0.2.1 registry-1.docker.io acme.test
192.0.2.11 server1 notes.example.org
192.0.2.12 server2
192.0.2.13 server3
";

/// A bridge in a private network namespace, and the machine that serves images and certificates.
pub struct Site {
    internet: Machine,
}

impl Site {
    /// Moves the calling thread into the site's network namespace and starts the shared services.
    pub fn new() -> Self {
        fixtures::isolate_network();
        wait::stdout(Command::new("ip").args(["link", "add", "site", "up", "type", "bridge"]));
        let internet = boot("internet", 1);
        let images = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/everyday/images");
        let pebble = forky::unpacked("pebble", &["pebble"]).join("usr/bin/pebble");
        for source in [images, pebble, fixtures::debian(IMAGE_PACKAGES)] {
            copy(&source, &internet.path("root"));
        }
        internet.ok(include_str!("internet.sh"));
        internet.until("curl -fsS https://acme.test:15000/roots/0 -o /srv/shared/pebble.crt");
        Self { internet }
    }

    /// Boots `serverN` at 192.0.2.1N. Gantry is not installed yet.
    pub fn add_server(&self, number: u8) -> Machine {
        let server = boot(&format!("server{number}"), 10 + number);
        copy(&self.internet.path("srv/shared"), &server.path("srv"));
        server.ok(include_str!("server.sh"));
        server
    }

    /// Starts `serverN` again after it has shut down.
    pub fn power_on(&self, server: &Machine, number: u8) {
        server.boot();
        connect(server, &format!("server{number}"), 10 + number);
    }
}

fn copy(source: &Path, directory: &Path) {
    wait::stdout(Command::new("cp").arg("--archive").arg(source).arg(directory));
}

fn boot(hostname: &str, host_number: u8) -> Machine {
    let machine = Machine::with_packages(hostname, MACHINE_PACKAGES);
    connect(&machine, hostname, host_number);
    machine
}

fn connect(machine: &Machine, hostname: &str, host_number: u8) {
    let pid = machine.first_process().expect("the machine is running");
    // The link of an earlier boot may still exist.
    let veth = format!("link add port{pid} up master site type veth peer name eth0 netns {pid}");
    wait::stdout(Command::new("ip").args(veth.split(' ')));
    machine.write("etc/hosts", HOSTS.as_bytes());
    machine.write("etc/resolv.conf", b"nameserver 192.0.2.1\n");
    machine.ok(&format!(
        "hostname {hostname}
         ip address add 192.0.2.{host_number}/24 dev eth0
         ip link set eth0 up
         ip route add default via 192.0.2.1"
    ));
}

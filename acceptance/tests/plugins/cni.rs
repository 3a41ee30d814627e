//! The `cni` network driver, with the reference plugins from Debian's containernetworking-plugins.

use crate::plugins::{Fixture, WAIT_TIMEOUT};
use acceptance::nodes::Setup;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt;

pub const CASES: &[Case<()>] = &[
    case("containers on a CNI network resolve each other and publish ports", lifecycle),
    full("the cni driver rejects what its plugins cannot do", unsupported),
    full("a CNI plugin that fails or hangs affects only its container", faults),
    full("no CNI address leaks after a crash or a reboot", crashes),
];

/// Starts a node whose CNI configuration, extra plugins and leases are in the fixture's directory.
fn node() -> Fixture {
    let dir = tempfile::tempdir().unwrap();
    let [config, plugins] = ["conf", "bin"].map(|kind| format!("--cni-{kind}-dir={}", dir.path().display()));
    let nodes =
        Setup::new(1).flags(&[&config, &plugins, "--cni-bin-dir=/usr/lib/cni", "--cni-timeout=8"]).up();
    Fixture { nodes, dir }.with_image()
}

fn ipam(bench: &Fixture, subnet: u8) -> Value {
    let subnet = format!("10.214.{subnet}.0/24");
    json!({ "type": "host-local", "subnet": subnet, "dataDir": bench.dir.path().join("leases") })
}

fn bridge(bench: &Fixture, subnet: u8) -> Value {
    let name = format!("cni{subnet}");
    json!({ "type": "bridge", "bridge": name, "isDefaultGateway": true, "ipam": ipam(bench, subnet) })
}

/// Writes a CNI configuration and creates a network of the same name.
fn create(bench: &Fixture, name: &str, plugins: &[Value]) {
    let list = json!({ "cniVersion": "1.0.0", "name": name, "plugins": plugins });
    fs::write(bench.dir.path().join(format!("{name}.conflist")), list.to_string()).unwrap();
    bench.docker().ok(&format!("network create -d cni -o name={name} {name}"));
}

/// Installs a plugin that runs `script` in the fixture's directory.
fn install(bench: &Fixture, name: &str, script: &str) {
    let path = bench.dir.path().join(name);
    fs::write(&path, format!("#!/bin/sh\ncd {}\n{script}\n", bench.dir.path().display())).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

/// Returns the addresses that host-local has assigned.
fn leases(bench: &Fixture, network: &str) -> Vec<String> {
    let files = fs::read_dir(bench.dir.path().join("leases").join(network)).into_iter().flatten();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let mut addresses: Vec<String> = names.filter(|name| name.starts_with("10.")).collect();
    addresses.sort();
    addresses
}

fn await_leases(bench: &Fixture, network: &str, expected: &[&str]) {
    wait::until("the leases are released", WAIT_TIMEOUT, || {
        let found = leases(bench, network);
        wait::that(found == expected, format!("{found:?}"))
    });
}

/// Waits until a plugin has written a process ID to the file `pid`.
fn await_pid(bench: &Fixture) -> u32 {
    wait::until("the plugin runs", WAIT_TIMEOUT, || {
        let text = fs::read_to_string(bench.dir.path().join("pid")).unwrap_or_default();
        text.trim().parse().map_err(|_| "no ID".to_owned())
    })
}

fn await_exit(pid: u32) {
    wait::until("the process exits", WAIT_TIMEOUT, || {
        wait::that(fs::read_link(format!("/proc/{pid}/exe")).is_err(), "it runs")
    });
}

fn lifecycle(_: &()) {
    let bench = node();
    let (docker, mut first) = (bench.docker(), bridge(&bench, 0));
    first["capabilities"] = json!({ "ips": true, "mac": true });
    create(&bench, "n", &[first, json!({ "type": "portmap", "capabilities": { "portMappings": true } })]);
    docker.ok("run -d --name web --network n --mac-address 02:00:00:00:00:07 -p 8081:80 sample:1");
    let endpoint = &docker.inspect("web")["NetworkSettings"]["Networks"]["n"];
    assert_eq!(
        json!([endpoint["IPAddress"], endpoint["IPPrefixLen"], endpoint["Gateway"], endpoint["MacAddress"]]),
        json!(["10.214.0.2", 24, "10.214.0.1", "02:00:00:00:00:07"])
    );
    let is_published = || {
        wait::until("the port answers", WAIT_TIMEOUT, || bench.nodes.try_from_outside("http://NODE1:8081/"))
    };
    assert!(docker.ok("exec web ip route").contains("default via 10.214.0.1"));
    is_published();

    bench.restart();
    assert_eq!(docker.ok("port web 80"), "0.0.0.0:8081");
    bench.refuses("run --rm -p 8081:80 sample:1", &["port is already allocated"]);
    docker.ok("run -d --name late sample:1");
    docker.ok("network connect --ip 10.214.0.7 n late");
    assert_eq!(docker.ok("exec late ip route").matches("default via").count(), 1);
    docker.ok("exec late ping -c1 -W10 web");
    assert_eq!(leases(&bench, "n"), ["10.214.0.2", "10.214.0.7"]);
    docker.ok("network disconnect n late");
    assert_eq!(leases(&bench, "n"), ["10.214.0.2"]);
    assert!(docker.ok("exec late ip route").contains("default via"));

    // The port moves to the bridge network when the container leaves the CNI network.
    docker.ok("restart web");
    docker.ok("network connect bridge web");
    is_published();
    docker.ok("network disconnect n web");
    is_published();
    assert_eq!(leases(&bench, "n"), [""; 0]);
    assert!(!bench.nodes.sh(1, "iptables -t nat -S").contains("8081"));
    docker.ok("network rm n");
}

fn unsupported(_: &()) {
    let bench = node();
    bench.refuses("network create -d cni x", &["no CNI network configuration"]);
    create(&bench, "n", &[bridge(&bench, 0)]);
    bench.docker().ok("network create -d cni first");
    assert_eq!(bench.docker().inspect("first")["Options"]["name"], "n");
    for (line, reason) in [
        ("network create -d cni -o name=other x", r#"CNI network "other" not found"#),
        ("network create -d cni --subnet 10.215.0.0/24 x", "does not support --subnet"),
        ("network create -d cni --internal x", "does not support --internal"),
        ("run --rm --network n --ip 10.214.0.9 sample:1", "ips capability"),
        ("run --rm --network n --mac-address 02:00:00:00:00:07 sample:1", "mac capability"),
        ("run --rm --network n -p 80 sample:1", "portMappings capability"),
    ] {
        bench.refuses(line, &[reason]);
    }
    assert_eq!(leases(&bench, "n"), [""; 0]);
    bench.docker().ok(&format!("swarm init --advertise-addr {}", bench.nodes.address(1)));
    bench.refuses("network create -d cni --scope swarm x", &["does not support swarm scope"]);
}

fn faults(_: &()) {
    let bench = node();
    let docker = bench.docker();
    install(
        &bench,
        "fails",
        r#"[ $CNI_COMMAND = DEL ] && exit; echo '{"code":11,"msg":"not today"}'; exit 1"#,
    );
    install(&bench, "hangs", "[ $CNI_COMMAND = DEL ] && exit; sleep 600 & echo $! > pid; wait");
    create(&bench, "good", &[bridge(&bench, 0)]);
    create(&bench, "failing", &[bridge(&bench, 1), json!({ "type": "fails" })]);
    create(&bench, "hanging", &[bridge(&bench, 2), json!({ "type": "hangs" })]);
    bench.refuses("run --rm --network failing sample:1", &["plugin fails failed on ADD: not today"]);
    std::thread::scope(|scope| {
        let hanging = scope.spawn(|| docker.fails("run --rm --network hanging sample:1").err);
        let pid = await_pid(&bench);
        docker.ok("run -d --network good sample:1");
        assert!(!hanging.is_finished(), "the other container had to wait");
        assert!(hanging.join().unwrap().contains("plugin hangs failed on ADD: timed out"));
        await_exit(pid);
    });
    assert_eq!([leases(&bench, "failing"), leases(&bench, "hanging")].concat(), [""; 0]);
}

fn crashes(_: &()) {
    let bench = node();
    let (docker, dir) = (bench.docker(), bench.dir.path());

    // The plugin allocates an address after its daemon was killed and the next one has started.
    let wait_for_gate = "echo $$ > pid; until [ -e gate ] || [ ! -e pid ]; do sleep 0.1; done";
    install(
        &bench,
        "slow",
        &format!("[ $CNI_COMMAND = DEL ] || {{ {wait_for_gate}; }}; exec /usr/lib/cni/host-local"),
    );
    create(&bench, "slow", &[json!({ "type": "slow", "ipam": ipam(&bench, 1) })]);
    let mut interrupted = docker.spawn("run -d --network slow sample:1");
    let orphan = await_pid(&bench);
    bench.restart();
    fs::write(dir.join("gate"), "").unwrap();
    drop(wait::finish(&mut interrupted));
    await_exit(orphan);
    await_leases(&bench, "slow", &[]);

    // One container exits while the daemon is down, and one loses its namespace and record as in a reboot.
    install(&bench, "flaky", "[ $CNI_COMMAND = DEL -a -e broken ] && exit 1; exec /usr/lib/cni/bridge");
    let mut flaky = bridge(&bench, 0);
    flaky["type"] = json!("flaky");
    create(&bench, "n", &[flaky]);
    let [_, exits, rebooted] = ["stays", "exits", "rebooted"].map(|name| {
        docker.ok(&format!("run -d --name {name} --network n sample:1"));
        docker.inspect(name)
    });
    bench.nodes.kill_daemon(1);
    let netns = rebooted["NetworkSettings"]["SandboxKey"].as_str().unwrap();
    let record = netns.replace("/netns/", "/sandboxes/");
    let pids = format!("{} {}", exits["State"]["Pid"], rebooted["State"]["Pid"]);
    bench.nodes.sh(1, &format!("kill -9 {pids}; umount {netns}; rm {netns} {record}.json"));
    bench.nodes.start_daemon(1);
    await_leases(&bench, "n", &["10.214.0.2"]);

    // A failed DEL is repeated.
    fs::write(dir.join("broken"), "").unwrap();
    docker.ok("rm -f stays");
    assert_eq!(leases(&bench, "n"), ["10.214.0.2"]);
    fs::remove_file(dir.join("broken")).unwrap();
    await_leases(&bench, "n", &[]);
}

//! Network and IPAM plugins.

use crate::plugins::{Fixture, WAIT_TIMEOUT};
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use serde_json::json;
use std::process::{Command, Stdio};

const JOIN: &str = "NetworkDriver.Join";
const REQUEST: &str = "IpamDriver.RequestAddress";
const RELEASE: &str = "IpamDriver.ReleaseAddress";

pub const CASES: &[Case<()>] = &[
    case("containers find each other in a network of two plug-ins, which get everything back", whole_life),
    full("a network plug-in that refuses, lies or hangs leaves nothing behind", faults_of_the_driver),
    full("an IPAM plug-in that lies is refused, and one that forgets is told again", faults_of_addresses),
    full("a network plug-in gives addresses, names and routes, and gets its link back", all_of_its_own),
    full("an application runs in a network of plug-ins", of_a_service),
];

fn ip(bench: &Fixture, line: &str) -> String {
    let mut command = Command::new("ip");
    command.args(line.split(' ')).stdout(Stdio::piped());
    let output = bench.nodes.spawn_on(1, command).wait_with_output().unwrap();
    assert!(output.status.success(), "ip {line}");
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the name prefixes of the interfaces that the example plugin created on the node.
fn links(bench: &Fixture) -> Vec<String> {
    ip(bench, "-brief link")
        .lines()
        .filter(|line| line.starts_with('p'))
        .map(|line| line[..2].to_owned())
        .collect()
}

fn address(bench: &Fixture, container: &str) -> String {
    bench.docker().inspect(container)["NetworkSettings"]["Networks"]["n"]["IPAddress"]
        .as_str()
        .unwrap()
        .to_owned()
}

fn whole_life(_: &()) {
    let bench = Fixture::new(&[]).with_image();
    let (docker, wire, pool) =
        (bench.docker(), bench.start("network", "wire", &[]), bench.start("ipam", "pool", &[]));
    bench.refuses("network create -d pool n", &["plugin pool does not implement the network interface"]);
    docker.ok("network create -d wire --ipam-driver pool -o colour=red --ipam-opt shade=dark n");
    let created = &wire.calls("NetworkDriver.CreateNetwork")[0];
    assert_eq!(created["Options"]["com.docker.network.generic"], json!({ "colour": "red" }));
    assert_eq!(created["IPv4Data"][0]["Gateway"], "10.213.0.254/24");
    assert_eq!(pool.calls("IpamDriver.RequestPool")[0]["Options"], json!({ "shade": "dark" }));

    let run =
        docker.try_run("run -d --name web --network name=n,driver-opt=speed=9 -p 81:80 sample:1".split(' '));
    assert_eq!((run.code, run.err.as_str()), (0, ""));
    let options = &wire.calls("NetworkDriver.CreateEndpoint")[0]["Options"];
    assert_eq!(
        json!([options["speed"], options["com.docker.network.portmap"][0]["HostPort"]]),
        json!(["9", 81])
    );
    assert_eq!(address(&bench, "web"), "10.213.0.253");
    assert!(docker.ok("exec web ip route").contains("default via 10.213.0.254"));
    let mac = docker.inspect("web")["NetworkSettings"]["Networks"]["n"]["MacAddress"].clone();
    assert_eq!(docker.ok("exec web cat /sys/class/net/eth0/address"), mac);

    bench.restart();
    docker.ok("run -d --name late sample:1");
    docker.ok("network connect --ip 10.213.0.7 n late");
    assert_eq!(address(&bench, "late"), "10.213.0.7");
    docker.ok("exec late ping -c1 -W10 web");
    docker.ok("network disconnect n late");
    assert_eq!(links(&bench), ["pb", "po"]);
    docker.ok("rm -f web");
    docker.ok("network rm n");
    assert_eq!(links(&bench), [""; 0]);
    assert_eq!(pool.calls(RELEASE).len(), pool.calls(REQUEST).len());
    assert_eq!((pool.calls("IpamDriver.ReleasePool").len(), wire.calls("NetworkDriver.Leave").len()), (1, 2));
}

fn faults_of_the_driver(_: &()) {
    let bench = Fixture::new(&[]).with_image();
    let (docker, wire) = (bench.docker(), bench.start("network", "wire", &[]));
    let full = wire.fault("NetworkDriver.CreateNetwork", r#"{"Err":"no more VLANs"}"#);
    bench.refuses("network create -d wire n", &["plugin wire: NetworkDriver.CreateNetwork: no more VLANs"]);
    drop(full);
    docker.ok("network create -d wire n");
    docker.ok("create --name box --network n sample:1");
    for (method, fault, reason) in [
        (JOIN, r#"{"Err":"not today"}"#, "not today"),
        (JOIN, r#"{"InterfaceName":{"SrcName":"nothing"}}"#, "link nothing does not exist on this node"),
        (JOIN, r#"{"InterfaceName":{"SrcName":"eth0"}}"#, "link eth0 is in use by the node"),
        (
            "NetworkDriver.CreateEndpoint",
            r#"{"Interface":{"Address":"9.9.9.9/8"}}"#,
            "plugin changed the endpoint's IP address",
        ),
    ] {
        let _fault = wire.fault(method, fault);
        bench.refuses("start box", &["plugin wire", method, reason]);
        assert_eq!(links(&bench), ["pb"]);
    }
    let (before, hang) = (wire.calls(JOIN).len(), wire.fault(JOIN, "hang"));
    let mut cut = docker.spawn("start box");
    wire.await_calls(JOIN, before + 1);
    docker.ok("network create other");
    bench.restart();
    drop((hang, wait::finish(&mut cut)));
    wait::until("the endpoint is given back", WAIT_TIMEOUT, || {
        wait::that(links(&bench) == ["pb"], "it is there")
    });
    docker.ok("start box");
}

fn faults_of_addresses(_: &()) {
    let bench = Fixture::new(&[]).with_image();
    let (docker, pool) = (bench.docker(), bench.start("ipam", "pool", &[]));
    docker.ok("network create --ipam-driver pool --subnet 10.99.0.0/24 --gateway 10.99.0.1 n");
    docker.ok("run -d --name first --network n sample:1");
    assert_eq!(address(&bench, "first"), "10.99.0.254");
    for (given, reason) in [
        ("10.99.0.254/24", "already in use"),
        ("10.98.0.5/24", "not the requested address"),
        ("x", "not a valid IP address"),
    ] {
        let _fault = pool.fault(REQUEST, &json!({ "Address": given }).to_string());
        bench.refuses("run --rm --network n sample:1 true", &["plugin pool", reason]);
    }
    assert_eq!(pool.calls(RELEASE), [json!({ "PoolID": "10.99.0.0/24", "Address": "10.98.0.5" })]);
    drop(pool);
    bench.refuses("run --rm --network n sample:1 true", &["plugin pool", "connect to"]);
    let pool = bench.start("ipam", "pool", &[]);
    docker.ok("run -d --name second --network n sample:1");
    assert_eq!(address(&bench, "second"), "10.99.0.253");
    drop(pool);
    docker.ok("rm -f second");
    let pool = bench.start("ipam", "pool", &[]);
    for name in ["third", "fourth"] {
        docker.ok(&format!("run -d --name {name} --network n sample:1"));
        assert_eq!(pool.calls(RELEASE).len(), 2, "the late release comes before the next request");
    }
}

fn all_of_its_own(_: &()) {
    let bench = Fixture::new(&[]).with_image();
    let (docker, wire) = (bench.docker(), bench.start("network", "wire", &[]));
    ip(&bench, "link add card0 type veth peer name cable0");
    let created = json!({ "Interface": { "Address": "10.77.0.5/32", "MacAddress": "02:00:00:00:77:05" } });
    let routes = json!([
        { "Destination": "10.78.0.0/16", "RouteType": 0, "NextHop": "169.254.1.1" },
        { "Destination": "169.254.1.1/32", "RouteType": 1 },
    ]);
    let name = json!({ "SrcName": "card0", "DstPrefix": "lan" });
    let joined = json!({ "InterfaceName": name, "Gateway": "169.254.1.1", "StaticRoutes": routes });
    let _answers = [("CreateNetwork", json!({})), ("CreateEndpoint", created), ("Join", joined)]
        .map(|(method, answer)| wire.fault(&format!("NetworkDriver.{method}"), &answer.to_string()));
    bench.refuses("network create --ipam-driver null n", &["require IP addresses"]);
    docker.ok("network create -d wire --ipam-driver null n");
    docker.ok("run -d --name box --network n sample:1");
    assert_eq!(address(&bench, "box"), "10.77.0.5");
    assert_eq!(docker.ok("exec box cat /sys/class/net/lan0/address"), "02:00:00:00:77:05");
    let table = docker.ok("exec box ip route");
    assert!(
        ["default", "10.78.0.0/16"].iter().all(|to| table.contains(&format!("{to} via 169.254.1.1"))),
        "{table}"
    );
    docker.ok("rm -f box");
    ip(&bench, "link show card0");
}

fn of_a_service(_: &()) {
    let bench = Fixture::new(&[]).with_image();
    let (docker, wire) = (bench.docker(), bench.start("network", "wire", &[]));
    docker.ok(&format!("swarm init --advertise-addr {}", bench.nodes.address(1)));
    bench.refuses("network create --scope swarm -d absent n", &["absent"]);
    wait::until("the managers know the plug-in", WAIT_TIMEOUT, || {
        let made = docker.try_run("network create --scope swarm -d wire n".split(' '));
        wait::that(made.code == 0, made.err)
    });
    let (pool, file) = (bench.start("ipam", "pool", &[]), bench.nodes.path("compose.yaml"));
    let text = "{services: {web: {image: sample:1, networks: [own]}}, networks: {own: {driver: wire, ipam: {driver: pool}}}}";
    std::fs::write(&file, text).unwrap();
    bench.nodes.cli(1).ok(&format!("up -d -p shop -f {}", file.display()));
    assert_eq!((wire.calls(JOIN).len(), pool.calls(REQUEST).len()), (1, 2));
    bench.nodes.cli(1).ok(&format!("down -p shop -f {}", file.display()));
    pool.await_calls("IpamDriver.ReleasePool", 1);
    wire.await_calls("NetworkDriver.DeleteEndpoint", 1);
}

//! Three nodes that have no IPv4 address: managers, tunnels, probes and the routing mesh all use IPv6.

use acceptance::cluster::{WAIT_TIMEOUT, running, values};
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, Suite, case, full};
use acceptance::wait;
use std::process::Command;

const CASES: &[Case<()>] = &[
    full("both_families_pass_through_tunnels_of_ipv6", both_families_pass_through_tunnels_of_ipv6),
    case("an_ingress_network_with_ipv6_serves_its_clients", an_ingress_network_with_ipv6_serves_its_clients),
];

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add("ipv6_cluster", || (), &[CASES]);
}

/// Starts a cluster on fd66::1 to fd66::3. Each node specifies its address in a different form.
fn cluster() -> Nodes {
    let nodes = Nodes::up(3);
    let link = nodes.uplink(1);
    for number in 1..=3 {
        nodes.import_quick_to_stop(number);
        nodes.docker(number).ok("swarm leave --force");
        let mut change = Command::new("sh");
        change.arg("-c").arg(format!(
            "ip -4 address flush dev {link} && ip address add fd66::{number}/64 dev {link} nodad"
        ));
        assert!(nodes.spawn_on(number, change).wait().unwrap().success());
    }
    nodes
        .docker(1)
        .ok("swarm init --listen-addr [::]:2377 --advertise-addr [fd66::1] --data-path-addr [fd66::1]");
    for (number, role, address) in
        [(2, "manager", format!("{link}:2377")), (3, "worker", "fd66::3".to_owned())]
    {
        let token = nodes.docker(1).ok(&format!("swarm join-token -q {role}"));
        nodes
            .docker(number)
            .ok(&format!("swarm join --token {token} --advertise-addr {address} [fd66::1]:2377"));
        assert_eq!(nodes.docker(number).ok("info -f {{.Swarm.NodeAddr}}"), format!("fd66::{number}"));
    }
    nodes
}

fn both_families_pass_through_tunnels_of_ipv6(_: &()) {
    let nodes = cluster();
    nodes.docker(2).ok("network create -d overlay --attachable --ipv6 inner");
    nodes.docker(2).ok(&format!(
        "service create -d --no-resolve-image --name web --mode global --network inner {IMAGE}"
    ));
    running(&nodes, 1, "web", 3);
    let worker = nodes.docker(3);
    worker.ok(&format!("run -d --name client --network inner {IMAGE} sleep 300"));
    assert_eq!(worker.ok("exec client cat /sys/class/net/eth0/mtu"), "1430");
    let addresses = |name: &str, count: usize| {
        wait::until(&format!("{count} addresses of {name}"), WAIT_TIMEOUT, || {
            let found = worker.try_run(["exec", "client", "/sample-server", "dns", name]).out;
            wait::that(found.lines().count() == count, found.clone()).map(|()| found)
        })
    };
    for task in addresses("tasks.web", 6).lines() {
        wait::until(&format!("large packets reach {task}"), WAIT_TIMEOUT, || {
            let answer = worker.try_run(["exec", "client", "ping", "-c", "1", "-W", "2", "-s", "4000", task]);
            wait::that(answer.code == 0, answer.out + &answer.err)
        });
    }
    for vip in addresses("web", 2).lines() {
        let address = std::net::SocketAddr::new(vip.parse().unwrap(), 80);
        let answers = worker.ok(&format!("exec client /sample-server get http://{address}/ 60"));
        assert_eq!(values(&answers, "host").len(), 3, "{answers}");
    }
    wait::until("the doctor finds nothing", WAIT_TIMEOUT, || {
        let answer = nodes.gantry(1, &["doctor"]);
        wait::that(answer.code == 0, answer.out + &answer.err)
    });
}

fn an_ingress_network_with_ipv6_serves_its_clients(_: &()) {
    let nodes = cluster();
    let docker = nodes.docker(1);
    assert_eq!(docker.with_input("network rm ingress", b"y\n").code, 0);
    docker.ok("network create -d overlay --ingress --ipv6 ingress");
    let place = format!("--constraint node.hostname=={}", nodes.hostname(1));
    docker.ok(&format!("service create -d --no-resolve-image --name web -p 8080:80 {place} {IMAGE}"));
    running(&nodes, 1, "web", 1);
    // The third node becomes a client outside the cluster.
    nodes.docker(3).ok("swarm leave");
    for address in ["[fd66::1]:8080", "[fd66::2]:8080"] {
        wait::until(address, WAIT_TIMEOUT, || {
            nodes.connect_on(3, address).map_err(|error| error.to_string())
        });
        let answer = nodes.on_node(3, &format!("http://{address}/"));
        assert!(answer.contains("client=[fd66::3]:"), "{answer}");
    }
}

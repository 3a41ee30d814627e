//! One address for several nodes, with keepalived and the configuration from the guide.

use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::{Nodes, Setup};
use acceptance::suite::{Case, full};
use acceptance::{fixtures, wait};
use std::net::Ipv4Addr;
use std::process::Command;
use std::time::Instant;

pub const CASES: &[Case<Nodes>] =
    &[full("keepalived moves the address when a node, its proxy or its daemon fails", failover)];

const GUIDE: &str = include_str!("../../../docs/guides/floating-ip.md");
/// The first node is the manager and runs the task, so that only the address fails over.
const PEERS: [usize; 2] = [2, 3];

/// Starts nodes that no other test uses.
pub fn up() -> Nodes {
    super::with_image(Setup::new(3).up())
}

fn start_keepalived(nodes: &Nodes, node: usize, address: Ipv4Addr) {
    let config =
        GUIDE.split("```text\n").nth(1).and_then(|rest| rest.split("```").next()).expect("a configuration");
    let config = config.replace("192.0.2.100", &address.to_string()).replace("192.0.2.13", "");
    let file = nodes.path(&format!("keepalived-{node}.conf"));
    std::fs::write(&file, config.replace("192.0.2.12", &nodes.address(other(node)).to_string()))
        .expect("write");
    let docker = nodes.docker(node);
    docker.ok(&format!("import {} keepalived", fixtures::debian("keepalived,curl").display()));
    docker.ok(&format!(
        "run -d --network host --cap-add NET_ADMIN --stop-signal KILL -v {}:/etc/keepalived/keepalived.conf \
         -v {}:/run/gantry.sock keepalived /usr/sbin/keepalived --dont-fork --log-console --vrrp",
        file.display(),
        docker.socket().display()
    ));
}

fn other(node: usize) -> usize {
    if node == PEERS[0] { PEERS[1] } else { PEERS[0] }
}

fn failover(nodes: &Nodes) {
    let [a, b, c, _] = nodes.address(1).octets();
    let address = Ipv4Addr::new(a, b, c, 200);
    let flags =
        format!("-l gantry.http.host=web -p 8080:80 --constraint node.hostname=={}", nodes.hostname(1));
    let _web = nodes.service("web").flags(&flags).create();
    PEERS.iter().for_each(|node| start_keepalived(nodes, *node, address));
    let has_address = |node: &usize| nodes.sh(*node, "ip -brief address").contains(&format!(" {address}/"));
    let answers = |port: u16| {
        let mut curl = Command::new("curl");
        curl.args(["-fs", "-m1", "--noproxy", "*", "-H", "Host: web", &format!("http://{address}:{port}/")]);
        wait::output(&mut curl).is_ok_and(|output| output.status.success())
    };
    let await_owner = |when: &str, candidates: &[usize]| {
        let start = Instant::now();
        let owner = wait::until(&format!("the address answers {when}"), WAIT_TIMEOUT, || {
            let owners = Vec::from_iter(candidates.iter().copied().filter(has_address));
            wait::that(owners.len() == 1 && answers(80) && answers(8080), format!("{owners:?}"))
                .map(|()| owners[0])
        });
        println!("node {owner} answers {when}, after {:?}", start.elapsed());
        owner
    };
    let signal = |name: &str, pid: &str| wait::stdout(Command::new("kill").args([name, pid]));

    let first = await_owner("at first", &PEERS);
    let proxy = super::routers(nodes, first)[0].to_string();
    signal("-STOP", &proxy);
    await_owner("while the proxy hangs", &[other(first)]);
    signal("-CONT", &proxy);

    let second = await_owner("when the proxy is back", &PEERS);
    assert_eq!(second, other(first), "the address moved back");
    let link = |is_up| nodes.playground().set_link(second, is_up).expect("set the link");
    link(false);
    await_owner("while a node is cut off", &[first]);
    link(true);

    let third = await_owner("when the node is back", &PEERS);
    nodes.kill_daemon(third);
    await_owner("while a daemon is down", &[other(third)]);
}

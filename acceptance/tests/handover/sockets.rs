//! Listening sockets owned by a service slot.

use crate::handover::{HOME, assert_nothing_is_left, await_update, begin_update, game, open, tasks, update};
use acceptance::cluster::{WAIT_TIMEOUT, image};
use acceptance::nodes::{Nodes, client_of};
use acceptance::service::Service;
use acceptance::suite::{Case, case, full};
use acceptance::traffic::{RequestFn, Traffic};
use acceptance::{request, wait};
use std::path::PathBuf;

pub const CASES: &[Case<Nodes>] = &[
    full(
        "no connection is refused during updates in either order, at ports and the service's address",
        none_refused,
    ),
    case(
        "a program finds its sockets as under systemd, also behind an init and in the host's network",
        protocol,
    ),
    full("the sockets outlive the daemon, and a container that can't start leaves nothing", daemon_dies),
    full("a Compose file names the sockets", composed),
];

fn pid(nodes: &Nodes, service: &Service<'_>) -> i64 {
    let (number, id) = service.container();
    nodes.docker(number).inspect(&id)["State"]["Pid"].as_i64().expect("a process id")
}

/// Returns the identity of the first inherited socket, as `socket:[INODE]`.
fn socket(nodes: &Nodes, service: &Service<'_>) -> PathBuf {
    std::fs::read_link(format!("/proc/{}/fd/3", pid(nodes, service))).expect("a descriptor 3")
}

fn at(nodes: &Nodes, number: usize, port: u16) -> RequestFn {
    let url = format!("http://{}:{port}/", nodes.address(number));
    Box::new(move || request::get(&url))
}

fn traffic(asks: Vec<RequestFn>) -> Traffic {
    Traffic::start(asks, |_, answer| answer.clone().err())
}

fn none_refused(nodes: &Nodes) {
    let _net = nodes.overlay("net", "");
    let ports = "-p 8080:80/udp -p mode=host,published=8081,target=80 --label gantry.sockets=80,ping=80/udp";
    let game = open(nodes, game(nodes).network("net").flags(ports).flags("--label gantry.http.host=game"));
    let place = format!("--constraint node.hostname=={}", nodes.hostname(1));
    let neighbour = nodes.service("neighbour").network("net").flags(&place).create();
    let (first, inside) = (socket(nodes, &game), pid(nodes, &neighbour));
    let vip = nodes.in_container_of(inside, &["sample-server", "dns", "game"]);
    let (url, entry) = (format!("http://{}/", vip.trim()), nodes.address(1));
    let asks: Vec<RequestFn> = vec![
        at(nodes, 1, 8080),
        at(nodes, HOME, 8080),
        at(nodes, HOME, 8081),
        Box::new(move || request::udp(&format!("{entry}:8080"), "ping")),
        Box::new(move || request::get_at(&format!("{entry}:80"), "game", "")),
        Box::new(move || match client_of(inside, &["sample-server", "get", &url, "5"]) {
            answer if answer.code == 0 => Ok(answer.out),
            answer => Err(answer.err),
        }),
    ];
    asks.iter().for_each(|ask| drop(wait::until("each way leads to the game", WAIT_TIMEOUT, ask)));
    let traffic = traffic(asks);
    update(nodes, &game, 2, "--update-order stop-first");
    update(nodes, &game, 3, "--update-order start-first");
    assert_eq!(traffic.stop_after(100).1, [""; 0]);
    assert_eq!(socket(nodes, &game), first);
    // The container has its own DNS name, like any other.
    let (_, id) = game.container();
    let address = nodes.docker(HOME).inspect(&id)["NetworkSettings"]["Networks"]["net"]["IPAddress"].clone();
    assert_eq!(address, nodes.in_container_of(inside, &["sample-server", "dns", &id]).trim());
    assert!(nodes.docker(HOME).ok(&format!("exec {id} cat /etc/hosts")).contains(&id));
    drop((game, neighbour));
    assert_nothing_is_left(nodes);
}

fn protocol(nodes: &Nodes) {
    let script =
        "echo $LISTEN_FDS $LISTEN_FDNAMES $(($LISTEN_PID - $$)) $(ls /proc/$$/fd | wc -l); exec sleep 600";
    let says = |service: &Service<'_>, expected: &str| {
        wait::until("the program has its sockets", WAIT_TIMEOUT, || {
            let (number, id) = service.container();
            let said = nodes.docker(number).ok(&format!("logs {id}"));
            wait::that(said.trim().starts_with(expected), said)
        });
    };
    let flags =
        "--init --user 1000 --network host --label gantry.sockets=web=81,53/udp --update-monitor 100ms";
    let service = nodes.service("game").flags(flags).runs_script(script).create();
    says(&service, "2 web:udp-53 0 ");
    let (first, (number, _)) = (socket(nodes, &service), service.container());
    begin_update(nodes, 2, "--init=false --label-add gantry.sockets=www=81,82,83");
    await_update(nodes, &service, "completed");
    says(&service, "3 www:tcp-82:tcp-83 0 ");
    assert_eq!(socket(nodes, &service), first);
    let connect = |port: u16| nodes.connect_on(number, &format!("127.0.0.1:{port}"));
    assert!(connect(83).is_ok());
    let datagrams =
        std::fs::read_to_string(format!("/proc/{}/net/udp6", pid(nodes, &service))).expect("a table");
    assert!(!datagrams.contains(":0035 "), "a socket that nobody wants is open: {datagrams}");
    drop(service);
    assert!(connect(81).is_err(), "a socket has outlived its service");
}

fn daemon_dies(nodes: &Nodes) {
    let game = open(nodes, game(nodes).flags("--restart-condition none"));
    let first = socket(nodes, &game);
    let traffic = traffic(vec![at(nodes, 1, 8080), at(nodes, HOME, 8080)]);
    nodes.kill_daemon(HOME);
    nodes.start_daemon(HOME);
    wait::until("the managers are back", WAIT_TIMEOUT, || {
        nodes.docker(1).call("GET", "nodes", &serde_json::Value::Null)
    });
    update(nodes, &game, 2, "--update-order stop-first");
    assert_eq!(traffic.stop_after(100).1, [""; 0]);
    assert_eq!(socket(nodes, &game), first);
    begin_update(nodes, 3, "--entrypoint /missing");
    wait::until("the new task fails", WAIT_TIMEOUT, || {
        wait::that(tasks(nodes).contains("/missing"), tasks(nodes))
    });
    // The service still exists, but the managers may reassign its task's address.
    assert_nothing_is_left(nodes);
}

/// The game requires inherited sockets, and serves UDP only if it gets a second one.
fn composed(nodes: &Nodes) {
    let file = nodes.path("game.yaml");
    let text = format!(
        "name: app\nservices:\n  game:\n    image: {}\n    command: /sample-server game\n    \
         ports: ['8080:80', '8080:7777/udp']\n    x-gantry: {{sockets: [80, game=7777/udp]}}\n",
        image(nodes)
    );
    std::fs::write(&file, text).expect("the Compose file");
    nodes.cli(1).ok(&format!("up -f {}", file.display()));
    wait::until("the game answers", WAIT_TIMEOUT, at(nodes, 1, 8080));
    wait::until("it answers datagrams", WAIT_TIMEOUT, || {
        request::udp(&format!("{}:8080", nodes.address(1)), "ping")
    });
    nodes.cli(1).ok(&format!("compose -f {} down", file.display()));
    assert_nothing_is_left(nodes);
}

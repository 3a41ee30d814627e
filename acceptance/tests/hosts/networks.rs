//! NAT, changing addresses, different MTUs, IPv6 clients, and tenants that share nodes.

use super::{await_answer, await_output, connects, eventually, join, service_on, standalone, with_image};
use acceptance::cluster::{WAIT_TIMEOUT, running};
use acceptance::nodes::{IMAGE, Nodes, Setup};
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use std::io::Read;
use std::process::Command;

pub const CASES: &[Case<()>] = &[
    case("IPv6 clients reach containers that have only IPv4", ipv6_clients),
    case("tenants reach neither each other through ingress nor the ports of host processes", tenants),
    case("no service takes a port of the cluster, of a daemon or of HTTP ingress", reserved_ports),
    case("container networks avoid the networks of the hosts, or an alert says so", subnets),
    full("a link-local name server resolves names for containers", link_local_dns),
    full("overlay networks and the mesh work behind one-to-one NAT", one_to_one_nat),
    full("a worker and a manager follow a change of their address", address_change),
    full("a node whose data path is down gets no new tasks", data_path_down),
    full("tunnels use the smallest MTU of the nodes", different_mtus),
    full("the data path port of the cluster is used", data_path_port),
];

/// Disconnects node `number` and puts it behind node `router`, which runs no daemon. Its address becomes
/// 10.99.NUMBER.2. The router translates its old address if `is_one_to_one`, and otherwise only masquerades.
pub fn put_behind_nat(nodes: &Nodes, number: usize, router: usize, is_one_to_one: bool) {
    let (public, holder) = (nodes.address(number), nodes.playground().node(number).unwrap().holder());
    let (link, net) = (format!("lan{number}"), format!("10.99.{number}"));
    nodes.sh(number, "ip address flush dev eth0; ip link set eth0 down");
    let inbound = if is_one_to_one { format!("ip daddr {public} dnat to {net}.2") } else { String::new() };
    nodes.sh(
        router,
        &format!(
            "ip link add {link} up type veth peer name lan netns {holder}; ip address add {net}.1/24 dev {link}
             ip address add {public}/32 dev eth0
             echo 'table ip {link} {{
                 chain to {{ type nat hook prerouting priority -100; {inbound}; }}
                 chain from {{ type nat hook postrouting priority 100; ip saddr {net}.2 snat to {public}; }}
                 chain lan {{ type filter hook forward priority 0; iifname {link} oifname != eth0 drop; }}
             }}' | nft -f -"
        ),
    );
    nodes.sh(
        number,
        &format!("ip address add {net}.2/24 dev lan; ip link set lan up; ip route add default via {net}.1"),
    );
    for other in (1..=nodes.all().len()).filter(|other| *other != number) {
        nodes.sh(other, "ip neighbor flush dev eth0");
    }
    wait::stdout(Command::new("ip").args(["neighbor", "flush", "to", &public.to_string()]));
}

fn ipv6_clients(_: &()) {
    let nodes = standalone(2);
    for number in [1, 2] {
        nodes.sh(number, &format!("ip address add fd66::{number}/64 dev eth0 nodad"));
    }
    let docker = nodes.docker(1);
    docker.ok(&format!("run -d --name web -p 8080:80 -p [::1]:8081:80 -p 8082:80/udp {IMAGE}"));
    assert_eq!(docker.ok("port web 80/udp"), "0.0.0.0:8082\n[::]:8082");
    docker.ok("swarm init");
    service_on(&nodes, 1, "meshed", "-p 8083:80");
    let compose = nodes.path("compose.yaml");
    std::fs::write(&compose, format!("services: {{web: {{image: '{IMAGE}', ports: ['[::1]:8084:80']}}}}"))
        .unwrap();
    nodes.cli(1).ok(&format!("up -d -p app -f {}", compose.display()));
    let answers = |number, address: &str| {
        let answer = nodes.try_sh(number, &format!("curl -sfgm 2 http://{address}/"));
        answer.out.contains("host=")
    };
    let check = || {
        for (number, address) in
            [(2, "[fd66::1]:8080"), (1, "[::1]:8081"), (2, "[fd66::1]:8083"), (1, "[::1]:8084")]
        {
            eventually(address, || answers(number, address));
        }
        assert!(
            !answers(2, "[fd66::1]:8081") && !answers(2, "[fd66::1]:8084") && !answers(1, "127.0.0.1:8084")
        );
    };
    check();
    let udp = format!("{} udp [fd66::1]:8082 hello", acceptance::image::sample_server().display());
    assert!(nodes.sh(2, &udp).contains("text=hello"));
    nodes.kill_daemon(1);
    check();
    nodes.start_daemon(1);
    check();
    await_answer(&nodes, 1, 8083, "web");
    nodes.sh(1, "nft add rule inet gantry gantry-user ip6 saddr fd66::2 drop");
    assert!(!answers(2, "[fd66::1]:8080") && !answers(2, "[fd66::1]:8083") && answers(1, "[::1]:8081"));
    docker.ok("rm -f web");
    assert!(nodes.connect_on(2, "[fd66::1]:8080").is_err());
}

fn reserved_ports(_: &()) {
    let nodes = with_image(Setup::new(1).flags(&["--metrics-addr", "0.0.0.0:9323"]).up());
    let compose = nodes.path("compose.yaml");
    let up = |ports: &str| {
        std::fs::write(&compose, format!("services: {{proxy: {{image: '{IMAGE}', ports: [{ports}]}}}}"))
            .unwrap();
        format!("up -d -p team -f {}", compose.display())
    };
    nodes.cli(1).ok(&up("'80:80', '443:80'"));
    nodes.cli(1).ok("down -p team");
    service_on(&nodes, 1, "victim", "-l gantry.http.host=victim.test");
    await_answer(&nodes, 1, 80, "victim.test");
    for (number, reason) in
        [(80, "HTTP ingress"), (2377, "the cluster uses it"), (9323, "the daemon of node")]
    {
        let refusal = nodes.cli(1).fails(&up(&format!("'192.0.2.1:{number}:80'"))).err;
        assert!(refusal.contains(reason) && refusal.contains("compose.yaml:1:"), "{refusal}");
        let spec = serde_json::json!({
            "Name": "blocker",
            "TaskTemplate": {"ContainerSpec": {"Image": IMAGE}},
            "Mode": {"Replicated": {"Replicas": 0}},
            "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": number, "GantryHostIP": "192.0.2.1"}]},
        });
        let refusal = nodes.docker(1).call("POST", "/services/create", &spec).unwrap_err();
        assert!(refusal.contains(reason), "{refusal}");
    }
}

fn subnets(_: &()) {
    let nodes = standalone(2);
    let cli = nodes.cli(1);
    let connect = |number: usize, link: &str, address: &str| {
        let add =
            format!("ip link add {link} up type veth peer name {link}-peer; ip link set {link}-peer up");
        nodes.sh(number, &format!("{add}; ip address add {address} dev {link}"));
    };
    connect(1, "private", "10.0.0.11/16");
    nodes.sh(1, "for range in 10.1.0.0/16 0.0.0.0/1 128.0.0.0/1; do ip route add $range via 10.0.0.1; done");
    let compose = nodes.path("compose.yaml");
    std::fs::write(&compose, format!("services: {{web: {{image: '{IMAGE}'}}}}")).unwrap();
    cli.ok(&format!("up -d -p shop -f {}", compose.display()));
    let subnet_of = |network: &str| nodes.docker(1).inspect(network)["IPAM"]["Config"][0]["Subnet"].clone();
    assert_eq!(["ingress", "shop_default"].map(subnet_of), ["10.2.0.0/20", "10.2.16.0/20"]);
    let created = cli.try_run("network create -d overlay --subnet 10.1.5.0/24 vpn".split(' '));
    assert!(created.code == 0 && created.err.contains("overlaps 10.1.0.0/16"), "{created:?}");

    cli.ok(&format!("swarm init --advertise-addr {}", nodes.address(1)));
    join(&nodes, 2, "worker", "");
    service_on(&nodes, 2, "far", "-p 8080:80");
    let status = cli.try_run(["status"]).out;
    assert!(!status.contains("overlaps"), "{status}");
    connect(2, "late", "10.2.0.200/29");
    connect(2, "later", "172.17.9.2/24");
    for overlap in ["network ingress overlaps 10.2.0.200/29", "network bridge overlaps 172.17.9.0/24"] {
        await_output(&nodes, 1, "status", overlap);
        await_output(&nodes, 2, "doctor", overlap);
    }
    await_output(&nodes, 1, "doctor", "network ingress overlaps");
}

fn tenants(_: &()) {
    let nodes = with_image(Nodes::up(2));
    let ssh = nodes.listen_on(2, "0.0.0.0:2222");
    service_on(&nodes, 2, "victim", "-p 2222:80 -l gantry.http.host=victim.test");
    await_answer(&nodes, 1, 80, "victim.test");
    await_answer(&nodes, 1, 2222, "victim");
    await_output(&nodes, 2, "doctor", "a process on this node uses port 2222/tcp");
    ssh.set_nonblocking(true).unwrap();
    for (number, address) in [(1, format!("{}:2222", nodes.address(2))), (2, "127.0.0.1:2222".to_owned())] {
        let _client = nodes.connect_on(number, &address).unwrap();
        eventually("the host's process gets the connection", || ssh.accept().is_ok());
    }

    let victim = nodes.container_of("victim").1;
    let address = nodes
        .docker(2)
        .ok(&format!("inspect -f {{{{.NetworkSettings.Networks.ingress.IPAddress}}}} {victim}"));
    for number in [1, 2] {
        let name = format!("attacker{number}");
        service_on(&nodes, number, &name, &format!("-l gantry.http.host={name}.test --cap-add NET_ADMIN"));
        await_answer(&nodes, 1, 80, &format!("{name}.test"));
        let attacker = nodes.container_of(&name).1;
        assert!(!connects(&nodes, number, &attacker, &format!("{address}:80")));
        let gateway = "$(ip route | awk '/default/ { print $3 }')";
        let route = format!("ip route add {address}/32 via {gateway}");
        nodes.docker(number).ok_args(&["exec", &attacker, "sh", "-ec", &route]);
        assert!(!connects(&nodes, number, &attacker, &format!("{address}:80")), "through the gateway");
        assert!(
            connects(&nodes, number, &attacker, &format!("{}:2222", nodes.address(1))),
            "a published port"
        );
    }
}

fn link_local_dns(_: &()) {
    let nodes = standalone(2);
    nodes.sh(1, "ip address add fe80::1/64 dev eth0 nodad");
    nodes.sh(2, "ip address add fe80::53/64 dev eth0 nodad");
    let netns = nodes.playground().netns(2).unwrap();
    let server = netns.run(|| std::net::UdpSocket::bind("[::]:53")).unwrap().unwrap();
    std::thread::spawn(move || {
        let mut buffer = [0; 512];
        while let Ok((length, client)) = server.recv_from(&mut buffer) {
            // Set the response flag, and append an A record for the queried name (RFC 1035, section 4.1).
            let record = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 192, 0, 2, 7];
            (buffer[2], buffer[7]) = (0x81, 1);
            server.send_to(&[&buffer[..length], &record].concat(), client).unwrap();
        }
    });
    let conf = nodes.path("resolv.conf");
    nodes.sh(1, &format!("touch {0}; mount --bind {0} /etc/resolv.conf", conf.display()));
    nodes.docker(1).ok("network create own");
    for zone in ["eth0", &nodes.sh(1, "ip -o link show eth0 | cut -d: -f1")] {
        std::fs::write(&conf, format!("nameserver fe80::53%{zone}\n")).unwrap();
        let answer =
            nodes.docker(1).ok(&format!("run --rm --network own {IMAGE} /sample-server dns example.test"));
        assert!(answer.contains("192.0.2.7"), "{answer}");
    }
}

/// Checks an overlay network, the routing mesh and the HTTP ingress between node 1 and node `far`.
pub fn assert_data_path(nodes: &Nodes, far: usize) {
    let docker = nodes.docker(1);
    docker.ok("network create -d overlay --attachable shared");
    service_on(nodes, far, "web", "--network shared -p 8080:80 -l gantry.http.host=web.test");
    docker.ok(&format!("run -d --name client --network shared {IMAGE}"));
    eventually("the overlay network works", || connects(nodes, 1, "client", "web:80"));
    await_answer(nodes, 1, 8080, "web");
    await_answer(nodes, 1, 80, "web.test");
}

fn await_tunnel(nodes: &Nodes, from: usize, to: usize) {
    let (from_name, to_name) = (nodes.hostname(from), nodes.hostname(to));
    wait::until(&format!("the tunnel from {from_name} to {to_name} works"), WAIT_TIMEOUT, || {
        let report = nodes.gantry(from, &["doctor"]).out;
        let line = report.lines().find(|line| line.contains(&format!("traffic tunnel to {to_name}")));
        wait::that(
            line.is_some_and(|line| line.starts_with("ok") && line.contains("carries packets")),
            &report,
        )
    });
}

fn one_to_one_nat(_: &()) {
    let nodes = standalone(3);
    super::stop_node(&nodes, 3);
    put_behind_nat(&nodes, 2, 3, true);
    nodes.docker(1).ok("swarm init");
    join(&nodes, 2, "manager", &format!("--advertise-addr {}", nodes.address(2)));
    assert_data_path(&nodes, 2);
    service_on(&nodes, 1, "near", "-p 8081:80");
    await_answer(&nodes, 2, 8081, "near");
    await_tunnel(&nodes, 1, 2);
    await_tunnel(&nodes, 2, 1);
}

/// Gives a node another address in the same subnet, and returns it.
fn renumber(nodes: &Nodes, number: usize) -> String {
    let [a, b, c, d] = nodes.address(number).octets();
    let (address, gateway) = (format!("{a}.{b}.{c}.{}", d + 100), nodes.outside_address());
    nodes.sh(number, &format!("ip -4 address flush dev eth0; ip address add {address}/24 dev eth0"));
    nodes.sh(number, &format!("ip route add default via {gateway}"));
    address
}

fn address_change(_: &()) {
    // A node keeps an address that it was configured with, so remove the playground's `--default-addr`.
    let prelude = r#"for word; do
        shift; case --default-addr in "$word" | "$last") ;; *) set -- "$@" "$word" ;; esac; last=$word
    done"#;
    let nodes = super::dissolve(super::wrapped(4, prelude));
    nodes.docker(1).ok("swarm init");
    for (number, role) in [(2, "manager"), (3, "manager"), (4, "worker")] {
        join(&nodes, number, role, "");
    }
    assert_data_path(&nodes, 4);
    super::stop_node(&nodes, 4);
    let worker = renumber(&nodes, 4);
    nodes.start_daemon(4);
    let manager = renumber(&nodes, 3);
    let inspect = |number, format| format!("node inspect -f {format} {}", nodes.hostname(number));
    await_output(&nodes, 1, &inspect(4, "{{.Status.Addr}}"), &worker);
    let status = inspect(3, "{{.ManagerStatus.Addr}},{{.ManagerStatus.Reachability}}");
    await_output(&nodes, 1, &status, &format!("{manager}:2377,reachable"));
    await_answer(&nodes, 1, 8080, "web");
    await_answer(&nodes, 1, 80, "web.test");
    await_tunnel(&nodes, 3, 4);
    // The quorum now depends on the manager that has moved.
    nodes.kill_daemon(2);
    eventually("a write succeeds", || nodes.docker(3).try_run(["service", "scale", "-d", "web=2"]).code == 0);
}

fn data_path_down(_: &()) {
    let nodes = with_image(Nodes::up(3));
    let docker = nodes.docker(1);
    nodes.sh(
        3,
        "nft 'table ip block { chain in { type filter hook input priority 0; udp dport 4789 drop; }; }'",
    );
    let warning = format!("node {} gets no new tasks because its data path is down", nodes.hostname(3));
    await_output(&nodes, 1, "node ls", &warning);
    assert_eq!(nodes.gantry(1, &["node", "ls"]).err.matches("gets no new tasks").count(), 1);
    docker.ok(&format!("service create -d --no-resolve-image --name web --replicas 3 {IMAGE}"));
    running(&nodes, 1, "web", 3);
    let uses_it = || docker.ok("service ps web --format {{.Node}}").contains(&nodes.hostname(3));
    assert!(!uses_it());
    nodes.sh(3, "nft delete table ip block");
    eventually("the warning is gone", || !nodes.gantry(1, &["node", "ls"]).err.contains(&warning));
    docker.ok("service scale -d web=4");
    eventually("the node gets a task", uses_it);
}

fn different_mtus(_: &()) {
    let nodes = with_image(Nodes::up(2));
    let docker = nodes.docker(1);
    docker.ok("network create -d overlay shared");
    let serve = "mkdir /www; head -c 300000 /dev/zero > /www/index.html; httpd -f -h /www";
    let place = format!("node.hostname=={}", nodes.hostname(1));
    let create = format!(
        "service create -d --no-resolve-image --name big --network shared -p 8080:80 --constraint {place} {IMAGE} sh -c"
    );
    docker.ok_args(&create.split(' ').chain([serve]).collect::<Vec<_>>());
    running(&nodes, 1, "big", 1);
    let task = nodes.container_of("big").1;
    let mtu = format!("exec {task} cat /sys/class/net/eth0/mtu");
    assert_eq!(docker.ok(&mtu), "1450");
    nodes.sh(2, "ip link set eth0 mtu 1400");
    await_output(&nodes, 1, &mtu, "1350");
    wait::until("a large response passes through the other node", WAIT_TIMEOUT, || {
        let mut stream = std::net::TcpStream::connect((nodes.address(2), 8080)).map_err(|e| e.to_string())?;
        stream.set_read_timeout(Some(std::time::Duration::from_secs(3))).unwrap();
        std::io::Write::write_all(&mut stream, b"GET / HTTP/1.0\r\n\r\n").unwrap();
        let length = stream.read_to_end(&mut Vec::new()).map_err(|e| e.to_string())?;
        wait::that(length > 300_000, format!("{length} bytes"))
    });
    await_tunnel(&nodes, 1, 2);
}

fn data_path_port(_: &()) {
    let nodes = standalone(2);
    nodes.sh(
        2,
        "nft 'table ip block { chain in { type filter hook input priority 0; udp dport 4789 drop; }; }'",
    );
    nodes.docker(1).ok("swarm init --data-path-port 7777");
    join(&nodes, 2, "worker", "");
    assert_data_path(&nodes, 2);
}

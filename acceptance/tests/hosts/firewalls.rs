//! Gantry next to the real ufw, firewalld, nftables and dockerd.

use super::{await_answer, await_output, connects, eventually, is_open, service_on, with_image};
use acceptance::firewall::{self, Firewalls};
use acceptance::nodes::{IMAGE, Nodes, Setup};
use acceptance::suite::{Case, case, full};
use acceptance::{fixtures, forky, wait};
use std::net::TcpListener;
use std::process::Command;
use std::time::{Duration, Instant};

pub const CASES: &[Case<()>] = &[
    case("ufw decides who reaches a published port", ufw_decides),
    case("deleted rules, bridges and sysctls are restored", repairs),
    case("the input chain of an nftables firewall applies to published ports", nftables_decides),
    case("concatenations in an input chain apply to published ports", concatenations),
    full("a repair takes less than a second", repair_time).serial(),
    full("host-firewall selects Docker's behavior or none", settings),
    full("containers work under firewalld across reloads", firewalld),
    full("StrictForwardPorts of firewalld keeps a port closed", strict_forward_ports),
    full("containers work next to dockerd", dockerd),
    full("the documented ports are sufficient under ufw", cluster_under_ufw),
    full("the documented ports are sufficient under firewalld", cluster_under_firewalld),
];

fn node(flags: &[&str]) -> (Nodes, Firewalls) {
    let nodes = with_image(Setup::new(1).flags(flags).up());
    let firewalls = Firewalls::new(&nodes, 1, &firewall::packages());
    (nodes, firewalls)
}

/// Runs `web`, which publishes `ports`, and `client` on a new network. Returns the warnings.
fn run_containers(nodes: &Nodes, ports: &str) -> String {
    let docker = nodes.docker(1);
    docker.ok("network create own");
    docker.ok(&format!("run -d --name client --network own {IMAGE}"));
    let web = docker.try_run(format!("run -d --name web --network own {ports} {IMAGE}").split_whitespace());
    assert_eq!(web.code, 0, "{}", web.err);
    web.err
}

fn can_connect_out(nodes: &Nodes) -> bool {
    let outside = TcpListener::bind((nodes.outside_address(), 0)).unwrap();
    connects(nodes, 1, "client", &outside.local_addr().unwrap().to_string())
}

/// Waits until the containers of [`run_containers`] reach each other and the outside.
#[track_caller]
fn await_connectivity(nodes: &Nodes) {
    eventually("a container reaches its neighbor", || connects(nodes, 1, "client", "web:80"));
    eventually("a container reaches the outside", || can_connect_out(nodes));
}

#[track_caller]
fn assert_healthy(nodes: &Nodes, number: usize) -> String {
    wait::until("doctor finds no failure", Duration::from_secs(30), || {
        let doctor = nodes.gantry(number, &["doctor"]);
        let is_tested = doctor.out.contains("ok    traffic container to container");
        wait::that(doctor.code == 0 && is_tested, &doctor.out).map(|()| doctor.out)
    })
}

fn ufw_decides(_: &()) {
    let (nodes, host) = node(&[]);
    let client = nodes.outside_address();
    host.sh(&format!(
        "ufw allow 8081; ufw allow from {client} to any port 8082:8083,8090 proto tcp
         ufw allow from 203.0.113.0/24 to any port 8084; ufw deny from {client} to any port 8085; ufw allow 8085
         ufw limit 8086/tcp; ufw allow in on other0 to any port 8087; ufw route allow 80; ufw --force enable"
    ));
    eventually("Gantry has read the rules", || host.sh("iptables -S FORWARD").contains("gantry-forward"));
    let ports: Vec<String> = (8080..=8087).map(|port| format!("-p {port}:80")).collect();
    let warnings = run_containers(&nodes, &ports.join(" "));
    assert!(
        warnings.contains("port 8080/tcp is blocked by ufw. To open it, run `ufw allow 8080/tcp`"),
        "{warnings}"
    );
    assert!(warnings.contains("port 8086/tcp is closed because Gantry cannot interpret"), "{warnings}");
    assert_eq!(warnings.lines().count(), 2, "{warnings}");
    await_connectivity(&nodes);
    let answers = |port: &u16| {
        let address = format!("{}:{port}", nodes.address(1));
        acceptance::request::get_within(Duration::from_secs(1), &address, "web", "/").is_ok()
    };
    assert!(await_answer(&nodes, 1, 8081, "web").contains(&format!("client={client}")));
    assert_eq!((8080..=8087).filter(answers).collect::<Vec<_>>(), [8081, 8082, 8083]);
    assert!(nodes.on_node(1, "http://127.0.0.1:8080/").contains("host="));
    assert!(assert_healthy(&nodes, 1).contains("ufw allow 8080/tcp"));

    host.sh("ufw allow 8080/tcp; ufw delete allow 8081");
    eventually("the changed rules apply", || is_open(&nodes, 1, 8080) && !is_open(&nodes, 1, 8081));
    host.sh("iptables -I INPUT -f -j DROP; iptables -I INPUT -m pkttype --pkt-type multicast -j DROP");
    host.sh("iptables -I INPUT -m addrtype --src-type BROADCAST -j DROP; iptables -t mangle -A INPUT -j DSCP --set-dscp 1");
    host.sh(&format!("iptables -I INPUT -m iprange ! --src-range {client}-{client} -j DROP"));
    host.sh("iptables -I INPUT -p tcp --dport 8082 -m limit --limit 1000/s -j DROP");
    let ban = format!("type filter hook input priority -1; ip saddr {client} tcp dport 8083 reject");
    host.sh(&format!("nft 'table inet bans {{ chain input {{ {ban}; }}; }}'"));
    eventually("rules next to ufw's apply", || !is_open(&nodes, 1, 8082) && !is_open(&nodes, 1, 8083));
    assert!(is_open(&nodes, 1, 8080));
    host.sh("ufw default reject routed; ufw reload");
    await_connectivity(&nodes);
    // The host's own tools must still understand the ruleset.
    host.sh("ufw status; iptables-save > /run/saved; iptables-restore --test /run/saved; nft list ruleset");

    let outside = format!("ufw route deny to {client}");
    host.sh(&outside);
    assert!(!can_connect_out(&nodes), "`{outside}` applies to containers");

    let compose = nodes.path("compose.yaml");
    std::fs::write(&compose, format!("services: {{web: {{image: '{IMAGE}', ports: ['9000:80']}}}}")).unwrap();
    await_output(&nodes, 1, &format!("up -d -p app -f {}", compose.display()), "ufw allow 9000/tcp");
    assert!(!is_open(&nodes, 1, 9000));
    host.sh("ufw allow 9000/tcp");
    await_answer(&nodes, 1, 9000, "web");

    // Removing the package runs this command. The flush leaves a chain that nothing jumps to.
    nodes.kill_daemon(1);
    host.sh("iptables -F FORWARD");
    let node = nodes.playground().node(1).unwrap().clone();
    let roots = format!("--data-root {} --run-root {}", node.data.display(), node.run.display());
    let halt = format!(
        "daemon --halt {roots} --cgroup-parent {} --host unix://{}",
        node.cgroup,
        node.socket.display()
    );
    nodes.sh(1, &format!("{} {halt}", acceptance::nodes::gantry().display()));
    assert!(!nodes.sh(1, "nft list ruleset").contains("gantry"));
}

fn nftables_decides(_: &()) {
    let nodes = with_image(Nodes::up(1));
    let client = nodes.outside_address();
    let load = format!(
        "nft -f - <<END
        flush ruleset
        table inet filter {{
            set admins {{ type ipv4_addr; flags interval; elements = {{ {client}/29, 203.0.113.7 }}; }}
            chain services {{
                tcp dport {{ 22, 8081-8082 }} accept
                ip saddr @admins tcp dport 8083 counter accept
                ip saddr != @admins tcp dport 8084 accept
                iifname {{ eth0, eth7 }} tcp dport > 8085 accept
            }}
            chain input {{
                type filter hook input priority 0; policy drop
                ct state vmap {{ established : accept, related : accept, invalid : drop }}
                iif lo accept
                meta nfproto ipv4 jump services
            }}
            chain forward {{ type filter hook forward priority 0; reject; }}
            chain output {{ type filter hook output priority 0; policy drop; oif lo accept; oifname eth0 accept; }}
        }}\nEND"
    );
    let ports: Vec<String> = (8080..=8086).map(|port| format!("-p {port}:80")).collect();
    run_containers(&nodes, &ports.join(" "));
    for _ in 0..2 {
        nodes.sh(1, &load);
        await_connectivity(&nodes);
        await_answer(&nodes, 1, 8081, "web");
        let open: Vec<u16> = (8080..=8086).filter(|port| is_open(&nodes, 1, *port)).collect();
        assert_eq!(open, [8081, 8082, 8083, 8086]);
    }
    assert!(assert_healthy(&nodes, 1).contains("nft insert rule inet filter input tcp dport 8080 accept"));
}

fn concatenations(_: &()) {
    let nodes = with_image(Nodes::up(1));
    let client = nodes.outside_address();
    let ports: Vec<String> = (8080..=8088).map(|port| format!("-p {port}:80")).collect();
    run_containers(&nodes, &ports.join(" "));
    await_answer(&nodes, 1, 8080, "web");
    let load = format!(
        "nft -f - <<END
        table inet filter {{
            set ranges {{
                type ipv4_addr . inet_service; flags interval; elements = {{ 0.0.0.0/0 . 8000-8099 }}
            }}
            set everyone {{ type ipv4_addr; flags interval; elements = {{ 0.0.0.0/0 }}; }}
            chain input {{
                type filter hook input priority 0
                tcp dport 8088 ip saddr @everyone drop
                ip saddr . meta l4proto . th dport vmap {{
                    {client} . tcp . 8080 : drop, {client} . udp . 8081 : drop,
                    203.0.113.7 . tcp . 8081 : drop
                }}
                iifname . tcp dport {{ eth0 . 8082, eth7 . 8083 }} drop
                tcp dport 8084-8085 ip saddr . tcp dport != {{ {client} . 8085, 203.0.113.7 . 8084 }} drop
                meta mark . tcp dport {{ 0 . 8086, 1 . 22 }} drop
                tcp dport 8087 ip saddr . tcp dport @ranges drop
            }}
        }}\nEND"
    );
    nodes.sh(1, &load);
    eventually("the rules apply", || !is_open(&nodes, 1, 8080));
    await_answer(&nodes, 1, 8081, "web");
    // A connection that is not forwarded may still reach the socket that reserves the port.
    let answers = |port: &u16| {
        let address = format!("{}:{port}", nodes.address(1));
        acceptance::request::get_within(Duration::from_secs(1), &address, "web", "/").is_ok()
    };
    assert_eq!((8080..=8088).filter(answers).collect::<Vec<_>>(), [8081, 8083, 8085]);
}

fn repairs(_: &()) {
    let nodes = with_image(Nodes::up(1));
    run_containers(&nodes, "-p 8080:80");
    let docker = nodes.docker(1);
    let bridge = format!("br-{}", &docker.ok("network inspect -f {{.Id}} own")[..12]);
    docker.ok(&format!("run -d --name other {IMAGE}"));
    let other = docker.ok("inspect -f {{.NetworkSettings.Networks.bridge.IPAddress}} other");
    let events = || {
        docker.ok("events --since 1 --until 0s --filter event=repair --format {{.Actor.Attributes.object}}")
    };
    let damages = [
        ("nft flush ruleset".to_owned(), "nftables table gantry".to_owned()),
        ("nft flush chain inet gantry forward".to_owned(), "nftables table gantry".to_owned()),
        ("nft flush map inet gantry ports".to_owned(), "nftables table gantry".to_owned()),
        ("sysctl -w net.ipv4.ip_forward=0".to_owned(), "sysctl net.ipv4.ip_forward".to_owned()),
        (format!("ip link delete {bridge}"), format!("interface {bridge}")),
        (format!("ip -4 address flush dev {bridge}"), format!("interface {bridge}")),
    ];
    let mut expected = Vec::new();
    for (damage, object) in &damages {
        nodes.sh(1, damage);
        expected.push(object.as_str());
        wait::until(damage, Duration::from_secs(10), || {
            let events = events();
            wait::that(events.lines().eq(expected.iter().copied()), events)
        });
        await_answer(&nodes, 1, 8080, "web");
        await_connectivity(&nodes);
    }
    assert!(!connects(&nodes, 1, "client", &format!("{other}:80")), "networks are isolated again");
}

fn repair_time(_: &()) {
    let nodes = with_image(Nodes::up(1));
    run_containers(&nodes, "-p 8080:80");
    for _ in 0..5 {
        let start = Instant::now();
        nodes.sh(
            1,
            "nft flush ruleset; for _ in $(seq 500); do nft list table inet gantry && exit; sleep 0.01; done",
        );
        assert!(start.elapsed() < Duration::from_secs(1), "{:?}", start.elapsed());
    }
}

fn settings(_: &()) {
    let (nodes, host) = node(&["--host-firewall=bypass"]);
    host.sh("ufw --force enable");
    assert_eq!(run_containers(&nodes, "-p 8080:80"), "");
    await_answer(&nodes, 1, 8080, "web");

    let (nodes, host) = node(&["--host-firewall=unmanaged"]);
    nodes.sh(1, "echo 1 > /proc/sys/net/bridge/bridge-nf-call-iptables || true");
    host.sh("ufw --force enable");
    run_containers(&nodes, "-p 8080:80");
    assert!(!can_connect_out(&nodes) && !host.sh("iptables -S").contains("gantry"));
    let doctor = nodes.gantry(1, &["doctor"]);
    assert!(doctor.code == 1 && doctor.out.contains("FAIL  traffic container to "), "{}", doctor.out);
    host.sh("ufw default allow routed");
    await_answer(&nodes, 1, 8080, "web");
}

fn start_firewalld(host: &Firewalls) {
    host.start("firewalld --nofork --nopid", "firewall-cmd --state");
}

fn firewalld(_: &()) {
    let (nodes, host) = node(&[]);
    run_containers(&nodes, "-p 8080:80");
    start_firewalld(&host);
    for change in ["true", "firewall-cmd --reload", "firewall-cmd --complete-reload"] {
        host.sh(change);
        await_connectivity(&nodes);
        await_answer(&nodes, 1, 8080, "web");
    }
    assert_healthy(&nodes, 1);
    nodes.docker(1).ok("rm -f web client");
    nodes.docker(1).ok("network rm own");
    assert_eq!(host.sh("firewall-cmd --zone=trusted --list-interfaces").trim(), "gantry0");
    assert_eq!(host.sh("firewall-cmd --permanent --zone=trusted --list-interfaces").trim(), "");
}

fn strict_forward_ports(_: &()) {
    // Debian 12's firewalld lacks the setting, and its nftables rejects the rules of a newer firewalld.
    let root = fixtures::built_by("forky-firewalls", |root| {
        let script = "mmdebstrap --quiet --variant=apt --aptopt=\"$(apt-config dump Acquire::Check-Valid-Until)\" \
                      --include=firewalld,ufw,dbus forky \"$0\" \"$1\"";
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", script]).arg(root).arg(forky::mirror());
        command
    });
    let nodes = with_image(Nodes::up(1));
    let host = Firewalls::new(&nodes, 1, &root);
    host.sh("sed -i 's/^StrictForwardPorts=.*/StrictForwardPorts=yes/' /etc/firewalld/firewalld.conf");
    start_firewalld(&host);
    let warnings = run_containers(&nodes, "-p 8080:80");
    assert!(warnings.contains("firewall-cmd --add-forward-port=port=8080:proto=tcp"), "{warnings}");
    await_connectivity(&nodes);
    assert!(!is_open(&nodes, 1, 8080));
    assert_healthy(&nodes, 1);
    let address = nodes.docker(1).ok("inspect -f {{.NetworkSettings.Networks.own.IPAddress}} web");
    host.sh(&format!("firewall-cmd --add-forward-port=port=8080:proto=tcp:toport=80:toaddr={address}"));
    await_answer(&nodes, 1, 8080, "web");
    eventually("the warning is gone", || !nodes.gantry(1, &["doctor"]).out.contains("8080"));
}

fn dockerd(_: &()) {
    let (nodes, host) = node(&[]);
    nodes.kill_daemon(1);
    // dockerd sets the policy of FORWARD to DROP only if it has to enable forwarding.
    nodes.sh(1, "sysctl -w net.ipv4.ip_forward=0");
    let daemon = "dockerd --data-root /run/docker-data --storage-driver vfs --bip 172.30.0.1/16";
    host.start(daemon, "iptables -S FORWARD | grep 'P FORWARD DROP' && test -S /run/docker.sock");
    nodes.start_daemon(1);
    run_containers(&nodes, "-p 8080:80");
    await_connectivity(&nodes);
    await_answer(&nodes, 1, 8080, "web");
    assert_healthy(&nodes, 1);

    host.sh(
        "kill $(cat /run/docker.pid); while test -e /run/docker.pid; do sleep 0.1; done; iptables -F FORWARD",
    );
    host.start(daemon, "iptables -S FORWARD | grep DOCKER");
    await_connectivity(&nodes);
    await_answer(&nodes, 1, 8080, "web");
}

fn cluster_under_ufw(_: &()) {
    cluster_under(|host| {
        host.sh("for port in 2377/tcp 4789/udp 7946/udp 7947/udp 80/tcp 8080/tcp 8081/tcp; do ufw allow $port; done");
        host.sh("ufw --force enable");
    });
}

fn cluster_under_firewalld(_: &()) {
    cluster_under(|host| {
        start_firewalld(host);
        host.sh(
            "firewall-cmd --add-port=2377/tcp --add-port=4789/udp --add-port=7946-7947/udp --add-port=80/tcp",
        );
    });
}

/// Tests the routing mesh, the HTTP ingress and both kinds of overlay network across two firewalls.
fn cluster_under(enable: fn(&Firewalls)) {
    let nodes = with_image(Nodes::up(2));
    let hosts = [1, 2].map(|number| Firewalls::new(&nodes, number, &firewall::packages()));
    hosts.iter().for_each(enable);
    nodes.isolate_wireguard_sockets();
    let docker = nodes.docker(1);
    docker.ok("network create -d overlay --attachable plain");
    docker.ok("network create -d overlay --attachable --opt encrypted private");
    service_on(&nodes, 2, "web", "--network plain --network private -p 8080:80 -l gantry.http.host=web.test");
    await_answer(&nodes, 1, 8080, "web");
    await_answer(&nodes, 1, 80, "web.test");
    for network in ["plain", "private"] {
        docker.ok(&format!("run -d --name {network} --network {network} {IMAGE}"));
        eventually(network, || connects(&nodes, 1, network, "web:80"));
    }
    let doctor = assert_healthy(&nodes, 1);
    assert!(doctor.contains(&format!("ok    traffic tunnel to {}", nodes.hostname(2))), "{doctor}");

    // The first connection to a service that has scaled to zero is redirected to a port on the node.
    let labels = "-l gantry.scale.min=0 -l gantry.scale.max=1 -l gantry.scale.idle=1s";
    docker.ok(&format!("service create -d --no-resolve-image --name idle -p 8081:80 {labels} {IMAGE}"));
    wait::until("the service scales to zero", Duration::from_secs(90), || {
        let replicas = docker.ok("service ls --filter name=idle --format {{.Replicas}}");
        wait::that(replicas.starts_with("0/0"), replicas)
    });
    nodes.sh(1, &format!("nft add rule inet gantry gantry-user ip saddr {} drop", nodes.outside_address()));
    assert!(!is_open(&nodes, 1, 8081));
    nodes.sh(1, "nft flush chain inet gantry gantry-user");
    assert!(nodes.from_outside("http://NODE1:8081/").contains("host="));
    assert!(!is_open(&nodes, 1, gantry_model::ports::WAKE));
}

//! Single-node networking: DNS, addresses, published ports and isolation.

use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<Nodes>] = &[
    case("network_create_ls_inspect_rm", network_create_ls_inspect_rm),
    case("containers_find_each_other_by_name_and_alias", containers_find_each_other_by_name_and_alias),
    full("links_are_names_for_one_container", links_are_names_for_one_container),
    case(
        "links_on_the_default_bridge_are_hosts_and_variables",
        links_on_the_default_bridge_are_hosts_and_variables,
    ),
    case("a_shared_network_namespace_shares_its_name", a_shared_network_namespace_shares_its_name),
    full("networks_are_apart", networks_are_apart),
    full("connect_and_disconnect_while_running", connect_and_disconnect_while_running),
    full("fixed_addresses", fixed_addresses),
    full("addresses_stay_over_restarts_and_successors", addresses_stay_over_restarts_and_successors),
    full("options_of_networks_act_or_are_told", options_of_networks_act_or_are_told),
    case("published_ports_answer_and_free", published_ports_answer_and_free),
    full(
        "published_ports_follow_the_networks_of_a_container",
        published_ports_follow_the_networks_of_a_container,
    ),
    case("ipv6_beside_ipv4", ipv6_beside_ipv4),
    full("ipv6_alone", ipv6_alone),
    full("publish_all_and_udp", publish_all_and_udp),
    full("host_and_none", host_and_none),
    case("macvlan_reaches_the_parents_segment", macvlan_reaches_the_parents_segment),
    case("prune_removes_what_is_unused", prune_removes_what_is_unused),
];

fn network_create_ls_inspect_rm(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let names = docker.ok_args(&["network", "ls", "--format", "{{.Name}}/{{.Driver}}"]);
    for standard in ["bridge/bridge", "host/host", "none/null"] {
        assert!(names.contains(standard), "{names}");
    }
    docker.ok("network create --subnet 10.91.0.0/24 --gateway 10.91.0.254 --label a=b plain");
    let seen = docker.inspect("plain");
    assert_eq!(
        seen["IPAM"]["Config"][0],
        serde_json::json!({"Subnet": "10.91.0.0/24", "Gateway": "10.91.0.254"})
    );
    assert_eq!(seen["Labels"]["a"], "b");
    assert!(docker.fails("network create plain").err.contains("network with name plain already exists"));
    let overlap = docker.fails("network create --subnet 10.91.0.0/25 other");
    assert!(overlap.err.contains("verlap"), "{}", overlap.err);
    docker.ok(&format!("run -d --name user --network plain {IMAGE} sleep 300"));
    assert!(docker.fails("network rm plain").err.contains("has active endpoints"));
    assert!(docker.inspect("plain")["Containers"].to_string().contains("\"user\""));
    docker.ok("rm -f user");
    docker.ok("network rm plain");
    assert!(docker.fails("network rm bridge").err.contains("pre-defined"));
    assert!(docker.fails("network inspect plain").err.contains("plain not found"));
    assert!(docker.fails("network create -d nonesuch x").err.contains("nonesuch"));
}

fn containers_find_each_other_by_name_and_alias(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok("network create town");
    docker.ok(&format!("run -d --name web --network town --network-alias www {IMAGE}"));
    docker.ok(&format!("run -d --name client --network town {IMAGE} sleep 300"));
    let address = docker.inspect("web")["NetworkSettings"]["Networks"]["town"]["IPAddress"]
        .as_str()
        .unwrap_or_default()
        .to_owned();
    for name in ["web", "www", "WEB"] {
        assert_eq!(docker.ok(&format!("exec client /sample-server dns {name}")), address, "{name}");
    }
    assert!(docker.ok(&format!("exec client /sample-server ptr {address}")).starts_with("web"));
    let answer = docker.ok("exec client /sample-server get http://web/");
    assert!(answer.contains("version=1"), "{answer}");
    assert!(docker.fails("exec client /sample-server dns nobody-there.invalid").err.contains("no address"));
    assert!(docker.ok("exec client ping -c 1 -W 2 web").contains("1 packets received"));
    docker.ok("rm -f web");
    wait::until("the name is gone", Duration::from_secs(3), || {
        let answer = docker.try_run(["exec", "client", "/sample-server", "dns", "web"]);
        wait::that(answer.code != 0, answer.out)
    });
    docker.ok("rm -f client");
    docker.ok("network rm town");
}

/// Compose creates such links from `links: ["db:database"]`.
fn links_are_names_for_one_container(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok("network create linked");
    docker.ok(&format!("run -d --name db --network linked {IMAGE} sleep 300"));
    docker.ok(&format!("run -d --name app --network linked --link db:database {IMAGE} sleep 300"));
    docker.ok(&format!("run -d --name other --network linked {IMAGE} sleep 300"));
    let address = docker.inspect("db")["NetworkSettings"]["Networks"]["linked"]["IPAddress"].clone();
    assert_eq!(docker.ok("exec app /sample-server dns database"), address.as_str().unwrap_or_default());
    docker.fails("exec other /sample-server dns database");
    docker.ok("network disconnect linked other");
    docker.ok("network connect --link db:base linked other");
    assert_eq!(docker.ok("exec other /sample-server dns base"), address.as_str().unwrap_or_default());
    docker.ok("rm -f db app other");
    docker.ok("network rm linked");
}

/// GitLab's runner uses such links to reach its service containers.
fn links_on_the_default_bridge_are_hosts_and_variables(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let refused = docker.fails(&format!("create --link nobody:x {IMAGE}"));
    assert!(refused.err.contains("No such container: nobody"), "{}", refused.err);
    docker.ok(&format!("run -d --name old-db -e SECRET=s3 {IMAGE}"));
    docker.ok(&format!("run -d --name old-app --link old-db:the-db {IMAGE} sleep 300"));
    for name in ["the-db", "old-db"] {
        assert!(docker.ok(&format!("exec old-app ping -c 1 -W 2 {name}")).contains("1 packets received"));
    }
    let address = docker.inspect("old-db")["NetworkSettings"]["Networks"]["bridge"]["IPAddress"].clone();
    let env = docker.ok("exec old-app env");
    for line in [
        format!("THE_DB_PORT_80_TCP_ADDR={}", address.as_str().unwrap_or_default()),
        "THE_DB_PORT_80_TCP_PORT=80".to_owned(),
        "THE_DB_NAME=/old-app/the-db".to_owned(),
        "THE_DB_ENV_SECRET=s3".to_owned(),
    ] {
        assert!(env.lines().any(|found| found == line), "{line} is not in\n{env}");
    }
    assert_eq!(
        docker.inspect("old-app")["HostConfig"]["Links"],
        serde_json::json!(["/old-db:/old-app/the-db"])
    );
    docker.ok("rename old-db new-db");
    assert!(docker.ok("exec old-app cat /etc/hosts").contains("new-db"));
    assert!(docker.ok("ps --no-trunc --format {{.Names}}").contains(",old-app/the-db"));
    assert_eq!(docker.inspect("old-app/the-db")["Name"], "/new-db");
    docker.ok("rm --link old-app/the-db");
    assert!(docker.fails("container inspect old-app/the-db").err.contains("No such container"));
    assert!(!docker.ok("exec old-app cat /etc/hosts").contains("the-db"));
    docker.ok("stop -t 0 new-db");
    let refused = docker.fails(&format!("run --rm --link new-db:db {IMAGE} true"));
    assert!(refused.err.contains("Cannot link to a non running container: /new-db"), "{}", refused.err);
    docker.ok("rm -f old-app new-db");
}

fn a_shared_network_namespace_shares_its_name(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("run -d --name owner --hostname landlord {IMAGE} sleep 300"));
    docker.ok(&format!("run -d --name guest --network container:owner {IMAGE} sleep 300"));
    for line in ["exec guest hostname", "exec guest cat /etc/hostname"] {
        assert_eq!(docker.ok(line), "landlord", "{line}");
    }
    assert!(docker.ok("exec guest env").contains("HOSTNAME=landlord"));
    assert_eq!(docker.inspect("guest")["Config"]["Hostname"], "landlord");
    for (flag, word) in [
        ("--hostname x", "hostname and the network mode"),
        ("--dns 1.1.1.1", "dns and the network mode"),
        ("--add-host a:1.1.1.1", "custom host-to-IP mapping and the network mode"),
        ("-p 80:80", "port publishing and the container type network mode"),
        ("--expose 80", "port exposing and the container type network mode"),
    ] {
        let refused = docker.fails(&format!("create {flag} --network container:owner {IMAGE}"));
        assert!(refused.err.contains(word), "{flag}: {}", refused.err);
    }
    docker.ok("rm -f guest owner");
}

fn networks_are_apart(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok("network create left");
    docker.ok("network create --internal right");
    docker.ok(&format!("run -d --name le --network left {IMAGE}"));
    docker.ok(&format!("run -d --name ri --network right {IMAGE}"));
    let address = docker.inspect("ri")["NetworkSettings"]["Networks"]["right"]["IPAddress"]
        .as_str()
        .unwrap_or_default()
        .to_owned();
    assert_ne!(docker.try_run(["exec", "le", "ping", "-c", "1", "-W", "1", &address]).code, 0);
    assert_ne!(docker.try_run(["exec", "le", "/sample-server", "dns", "ri"]).code, 0);
    docker.ok("rm -f le ri");
    docker.ok("network rm left right");
}

fn connect_and_disconnect_while_running(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok("network create first");
    docker.ok("network create second");
    docker.ok(&format!("run -d --name roamer --network first {IMAGE} sleep 300"));
    docker.ok(&format!("run -d --name fixed --network second {IMAGE}"));
    docker.ok("network connect --alias rover second roamer");
    assert!(docker.ok("exec roamer /sample-server get http://fixed/").contains("host="));
    assert!(!docker.ok("exec fixed /sample-server dns rover").is_empty());
    assert!(docker.ok("exec roamer ip -o link").contains("eth1"));
    docker.ok("network disconnect second roamer");
    assert_ne!(docker.try_run(["exec", "roamer", "/sample-server", "dns", "fixed"]).code, 0);
    docker.ok("stop -t 0 roamer");
    docker.ok("network connect second roamer");
    docker.ok("start roamer");
    assert!(docker.ok("exec roamer /sample-server get http://fixed/").contains("host="));
    docker.ok("rm -f roamer fixed");
    docker.ok("network rm first second");
}

fn fixed_addresses(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok("network create --subnet 10.92.0.0/24 numbered");
    docker.ok(&format!("run -d --name ten --network numbered --ip 10.92.0.10 {IMAGE} sleep 300"));
    assert!(docker.ok("exec ten ip -4 -o addr").contains("10.92.0.10/24"));
    let taken = docker.fails(&format!("run --rm --network numbered --ip 10.92.0.10 {IMAGE} true"));
    assert!(taken.err.contains("ddress already in use"), "{}", taken.err);
    docker.ok("rm -f ten");
    docker.ok("network rm numbered");
}

/// Returns a container's IP address on `network`.
fn address_in(docker: &acceptance::docker::Docker, container: &str, network: &str) -> String {
    let seen = docker.inspect(container);
    seen["NetworkSettings"]["Networks"][network]["IPAddress"].as_str().unwrap_or_default().to_owned()
}

/// A reverse proxy that has resolved a name once keeps using the address.
fn addresses_stay_over_restarts_and_successors(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok("network create --subnet 10.94.0.0/28 steady");
    let run = |name: &str, more: &str| {
        docker.ok(&format!("run -d --name {name} --network steady {more} {IMAGE} sleep 300"));
        address_in(docker, name, "steady")
    };
    docker.ok(&format!("create --name fixed --network steady --ip 10.94.0.3 {IMAGE} sleep 300"));
    let app = run("app", "--mac-address 02:00:00:00:00:07");
    docker.ok("stop -t 0 app");
    let others: Vec<String> = (0..5).map(|n| run(&format!("other{n}"), "")).collect();
    assert!(!others.contains(&app) && !others.contains(&"10.94.0.3".to_owned()), "{app} {others:?}");
    docker.ok("start fixed");
    docker.ok("start app");
    docker.ok("restart -t 0 app");
    assert_eq!(address_in(docker, "app", "steady"), app);
    assert!(docker.ok("exec app ip link show eth0").contains("02:00:00:00:00:07"));
    // Compose replaces a container with a changed configuration in these steps.
    docker.ok(&format!("create --name 1234_app --network steady {IMAGE} sleep 300"));
    docker.ok("rm -f app");
    docker.ok("rename 1234_app app");
    let another = run("another", "");
    docker.ok("start app");
    assert_eq!(address_in(docker, "app", "steady"), app, "{another}");
    docker.ok("rm -f fixed app another other0 other1 other2 other3 other4");
    docker.ok("network rm steady");
}

fn options_of_networks_act_or_are_told(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok("network create -o com.docker.network.container_iface_prefix=lan opted");
    let option = "driver-opt=com.docker.network.endpoint";
    let network =
        format!("name=opted,{option}.ifname=wan0,{option}.sysctls=net.ipv4.conf.IFNAME.log_martians=1");
    let sysctl = "cat /proc/sys/net/ipv4/conf/wan0/log_martians";
    let both =
        ["run", "--rm", "--network", &network, IMAGE, "sh", "-c", &format!("ls /sys/class/net; {sysctl}")];
    assert_eq!(docker.ok_args(&both), "lo\nwan0\n1");
    assert_eq!(docker.ok(&format!("run --rm --network opted {IMAGE} ls /sys/class/net")), "lan0\nlo");
    let local = "run --rm --network opted --link-local-ip 169.254.7.7";
    assert!(docker.ok(&format!("{local} {IMAGE} ip -4 -o addr")).contains("169.254.7.7/16"));
    let told =
        docker.try_run(["create", "--name", "told", "--network", "name=opted,driver-opt=colour=red", IMAGE]);
    assert!(told.code == 0 && told.err.contains("colour"), "{}", told.err);
    docker.ok("rm told");
    for (line, word) in [
        (
            "network create -o com.docker.network.bridge.gateway_mode_ipv4=routed x",
            "gateway_mode_ipv4=routed",
        ),
        ("network create --subnet 10.95.0.0/24 -d macvlan -o parent=nic9 x", "nic9"),
        ("network create --subnet 10.95.0.0/32 x", "10.95.0.0/32"),
    ] {
        let refused = docker.fails(line);
        assert!(refused.err.contains(word), "{line}: {}", refused.err);
    }
    // A /31 subnet has two addresses. One belongs to the gateway if the network has one.
    docker.ok("network create --subnet 10.95.0.0/31 line");
    let alone = format!("run --rm --network line {IMAGE} ping -c 1 -W 2 10.95.0.0");
    assert!(docker.ok(&alone).contains("1 packets received"));
    docker.ok("network rm opted line");
}

fn published_ports_follow_the_networks_of_a_container(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok("network create inner");
    docker.ok(&format!("run -d --name mover -p 8089:80 {IMAGE}"));
    docker.ok("network connect inner mover");
    docker.ok("network disconnect bridge mover");
    assert!(nodes.from_outside("http://NODE1:8089/").contains("host="));
    docker.ok("network disconnect inner mover");
    assert!(nodes.try_from_outside("http://NODE1:8089/").is_err() && docker.ok("port mover").is_empty());
    docker.ok("network connect inner mover");
    assert!(nodes.from_outside("http://NODE1:8089/").contains("host="));
    docker.ok("rm -f mover");
    docker.ok("network rm inner");
}

fn published_ports_answer_and_free(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("run -d --name shop -p 8085:80 -p 127.0.0.1:8086:80 {IMAGE}"));
    assert_eq!(docker.ok("port shop 80").lines().filter(|l| l.ends_with(":8085")).count().min(1), 1);
    let outside = nodes.from_outside("http://NODE1:8085/");
    assert!(outside.contains("host="), "{outside}");
    assert!(nodes.try_from_outside("http://NODE1:8086/").is_err(), "a loopback port answers from outside");
    assert!(nodes.on_node(1, "http://127.0.0.1:8086/").contains("host="));
    assert!(nodes.on_node(1, "http://127.0.0.1:8085/").contains("host="));
    let taken = docker.fails(&format!("run --rm -p 8085:80 {IMAGE} true"));
    assert!(taken.err.contains("port is already allocated") && taken.err.contains("8085"), "{}", taken.err);
    assert!(docker.ok("ps --filter name=shop").contains("0.0.0.0:8085->80/tcp"));
    docker.ok("rm -f shop");
    docker.ok(&format!("run -d --name next -p 8085:80 {IMAGE}"));
    wait::until("the port answers again", Duration::from_secs(3), || {
        nodes.try_from_outside("http://NODE1:8085/")
    });
    docker.ok("rm -f next");
}

fn ipv6_beside_ipv4(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(
        "network create --ipv6 --subnet 10.94.0.0/24 --subnet fd94::/64 --ip-range fd94::100/120 twofold",
    );
    let seen = docker.inspect("twofold");
    assert_eq!((&seen["EnableIPv4"], &seen["EnableIPv6"]), (&true.into(), &true.into()));
    assert_eq!(
        seen["IPAM"]["Config"],
        serde_json::json!([
            {"Subnet": "10.94.0.0/24", "Gateway": "10.94.0.1"},
            {"Subnet": "fd94::/64", "IPRange": "fd94::100/120", "Gateway": "fd94::1"},
        ])
    );
    docker.ok(&format!("run -d --name six --network twofold --ip6 fd94::50 -p 8091:80 {IMAGE}"));
    docker.ok(&format!("run -d --name asker --network twofold {IMAGE} sleep 300"));
    let place = docker.inspect("six")["NetworkSettings"]["Networks"]["twofold"].clone();
    assert_eq!(place["GlobalIPv6Address"], "fd94::50");
    assert_eq!((&place["IPv6Gateway"], &place["GlobalIPv6PrefixLen"]), (&"fd94::1".into(), &64.into()));
    let other =
        docker.inspect("asker")["NetworkSettings"]["Networks"]["twofold"]["GlobalIPv6Address"].clone();
    assert!(other.as_str().is_some_and(|ip| ip.starts_with("fd94::1")), "of the range: {other}");
    assert!(docker.inspect("twofold")["Containers"].to_string().contains("\"IPv6Address\":\"fd94::50/64\""));
    assert!(docker.ok("exec six cat /etc/hosts").contains("fd94::50"));
    assert!(docker.ok("exec asker /sample-server dns six").ends_with("fd94::50"));
    assert!(docker.ok("exec asker /sample-server ptr fd94::50").starts_with("six"));
    let answer = docker.ok("exec asker /sample-server get http://[fd94::50]/");
    assert!(answer.contains(&format!("client=[{}]", other.as_str().unwrap_or_default())), "{answer}");
    assert_eq!(docker.ok("port six"), "80/tcp -> 0.0.0.0:8091\n80/tcp -> [::]:8091");
    assert!(docker.ok("ps --filter name=six").contains("0.0.0.0:8091->80/tcp, [::]:8091->80/tcp"));
    assert!(nodes.on_node(1, "http://[fd94::1]:8091/").contains("host="));
    assert!(nodes.from_outside("http://NODE1:8091/").contains("host="));
    // A container keeps its addresses as long as it exists.
    docker.ok("restart -t 0 asker");
    assert_eq!(docker.inspect("asker")["NetworkSettings"]["Networks"]["twofold"]["GlobalIPv6Address"], other);
    assert!(nodes.on_node(1, "http://[::1]:8091/").contains("host="));
    docker.ok("rm -f six asker");
    docker.ok("network rm twofold");
}

fn ipv6_alone(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok("network create --ipv4=false --ipv6 modern");
    let seen = docker.inspect("modern");
    assert_eq!((&seen["EnableIPv4"], &seen["EnableIPv6"]), (&false.into(), &true.into()));
    let subnet = seen["IPAM"]["Config"][0]["Subnet"].as_str().unwrap_or_default().to_owned();
    assert!(subnet.starts_with("fd") && subnet.ends_with("/64"), "{subnet}");
    docker.ok(&format!("run -d --name web --network modern {IMAGE}"));
    let place = docker.inspect("web")["NetworkSettings"]["Networks"]["modern"].clone();
    assert_eq!((&place["IPAddress"], &place["IPPrefixLen"]), (&"".into(), &0.into()));
    let answer = docker.ok(&format!("run --rm --network modern {IMAGE} /sample-server get http://web/"));
    assert!(answer.contains("host="), "{answer}");
    docker.ok("rm -f web");
    docker.ok("network rm modern");
    assert!(docker.fails("network create --ipv4=false nothing").err.contains("IPv4 or IPv6 must be enabled"));
}

fn publish_all_and_udp(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("run -d --name all -P -p 8087:80/udp {IMAGE}"));
    let port = docker.ok_args(&[
        "inspect",
        "--format",
        r#"{{(index (index .NetworkSettings.Ports "80/tcp") 0).HostPort}}"#,
        "all",
    ]);
    assert!(port.parse::<u16>().is_ok_and(|p| p >= 32_768), "{port}");
    assert!(nodes.from_outside(&format!("http://NODE1:{port}/")).contains("host="));
    assert!(nodes.udp_from_outside("NODE1:8087").contains("text=ping"));
    // The sender keeps its source port and continues sending while there is no listener.
    let sender = std::net::UdpSocket::bind("0.0.0.0:0").unwrap_or_else(|e| panic!("bind: {e}"));
    sender
        .set_read_timeout(Some(Duration::from_millis(100)))
        .unwrap_or_else(|e| panic!("set a time limit: {e}"));
    let ask = || {
        let mut answer = [0; 512];
        // Sends fail while the port is closed.
        let _refused = sender.send_to(b"again", (nodes.address(1), 8087));
        sender.recv(&mut answer).map(drop).map_err(|e| e.to_string())
    };
    assert_eq!(ask(), Ok(()));
    docker.ok("stop -t 0 all");
    for _ in 0..3 {
        assert!(ask().is_err());
    }
    docker.ok("start all");
    wait::until("the same sender is answered again", Duration::from_secs(5), ask);
    docker.ok("rm -f all");
}

fn host_and_none(nodes: &Nodes) {
    let docker = nodes.docker(1);
    assert_eq!(docker.ok(&format!("run --rm --network none {IMAGE} ls /sys/class/net")), "lo");
    docker.ok(&format!("run -d --name bare --network host {IMAGE} /sample-server serve 8088"));
    wait::until("the host's port answers", Duration::from_secs(3), || {
        nodes.try_from_outside("http://NODE1:8088/")
    });
    docker.ok("rm -f bare");
}

fn macvlan_reaches_the_parents_segment(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let parent = nodes.uplink(1);
    docker.ok(&format!("network create -d macvlan --subnet 10.93.0.0/24 -o parent={parent} segment"));
    docker.ok(&format!("run -d --name m1 --network segment {IMAGE}"));
    docker.ok(&format!("run -d --name m2 --network segment {IMAGE} sleep 300"));
    let address = docker.inspect("m1")["NetworkSettings"]["Networks"]["segment"]["IPAddress"]
        .as_str()
        .unwrap_or_default()
        .to_owned();
    assert!(docker.ok(&format!("exec m2 /sample-server get http://{address}/")).contains("host="));
    docker.ok("rm -f m1 m2");
    docker.ok("network rm segment");
    // Without a parent interface the network has no gateway, so two addresses are enough for two containers.
    docker.ok("network create -d macvlan --subnet 10.93.0.0/31 pair");
    docker.ok(&format!("run -d --name m1 --network pair {IMAGE}"));
    assert!(
        docker
            .ok(&format!("run --rm --network pair {IMAGE} /sample-server get http://m1/"))
            .contains("host=")
    );
    docker.ok("rm -f m1");
    docker.ok("network rm pair");
    let ipvlan =
        docker.try_run(["network", "create", "-d", "ipvlan", "-o", &format!("parent={parent}"), "shared"]);
    if ipvlan.code == 0 {
        docker.ok("network rm shared");
    } else {
        assert!(
            ipvlan.err.contains("does not support ipvlan links") && ipvlan.err.contains("CONFIG_IPVLAN"),
            "{}",
            ipvlan.err
        );
    }
}

fn prune_removes_what_is_unused(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok("network create unused");
    docker.ok("volume create unused-volume");
    docker.ok(&format!("create --name never {IMAGE}"));
    assert!(docker.ok("network prune -f").contains("unused"));
    docker.ok("container prune -f");
    assert!(docker.ok("ps -aq --filter name=never").is_empty());
    docker.ok("volume prune -a -f");
    assert!(!docker.ok("volume ls -q").contains("unused-volume"));
    docker.ok("system df");
}

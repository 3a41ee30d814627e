//! Overlay networks: names, virtual IPs and standalone containers across nodes.

use acceptance::cluster::{WAIT_TIMEOUT, image, values};
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, case, full};
use acceptance::wait;

/// The tests in this module.
pub const CASES: &[Case<Nodes>] = &[
    full("overlay_create_ls_inspect_rm", overlay_create_ls_inspect_rm),
    case("a_service_is_reached_by_name_from_every_node", a_service_is_reached_by_name_from_every_node),
    full("a_service_has_addresses_of_both_families", a_service_has_addresses_of_both_families),
    full("plain_containers_join_and_find_each_other", plain_containers_join_and_find_each_other),
    full(
        "an_address_that_cannot_be_had_is_refused_with_the_reason",
        an_address_that_cannot_be_had_is_refused_with_the_reason,
    ),
    full("a_vip_follows_its_tasks", a_vip_follows_its_tasks),
    full(
        "tasks_are_found_by_the_host_names_that_they_have",
        tasks_are_found_by_the_host_names_that_they_have,
    ),
    full("dnsrr_answers_with_the_tasks", dnsrr_answers_with_the_tasks),
    full("large_packets_pass", large_packets_pass),
    full("services_have_addresses_of_the_lan", services_have_addresses_of_the_lan),
];

fn a_service_has_addresses_of_both_families(nodes: &Nodes) {
    let docker = nodes.docker(1);
    assert!(docker.fails("network create -d overlay --subnet fd95::/64 half").err.contains("--ipv6"));
    let _twofold = nodes.overlay("twofold", "--attachable --ipv6 --subnet fd95::/64");
    let _both = nodes.service("both").replicas(6).network("twofold").publish("8095:80").create();
    assert_eq!(nodes.docker(3).inspect("twofold")["EnableIPv6"], true);
    for number in 1..=3 {
        let docker = nodes.docker(number);
        docker.ok(&format!("run -d --name probe{number} --network twofold {} sleep 300", image(nodes)));
        let own = docker.inspect(&format!("probe{number}"))["NetworkSettings"]["Networks"]["twofold"].clone();
        let own = own["GlobalIPv6Address"].as_str().unwrap_or_default().to_owned();
        assert!(own.starts_with("fd95::"), "{own}");
        let exec = |args: &str| docker.ok(&format!("exec probe{number} /sample-server {args}"));
        let vips = exec("dns both");
        let six =
            vips.lines().find(|ip| ip.starts_with("fd95::")).unwrap_or_else(|| panic!("no IPv6: {vips}"));
        assert_eq!(vips.lines().count(), 2, "{vips}");
        assert!(exec(&format!("ptr {six}")).starts_with("both."));
        wait::until("six tasks by name", WAIT_TIMEOUT, || {
            let found = exec("dns tasks.both");
            wait::that(found.lines().count() == 12, found)
        });
        let answers = exec(&format!("get http://[{six}]/ 120"));
        assert_eq!(values(&answers, "host").len(), 6, "from node {number}: {answers}");
        let clients = values(&answers, "client");
        assert!(clients.iter().all(|client| client.starts_with(&format!("[{own}]:"))), "{own}: {clients:?}");
        // The routing mesh listens on all of the node's addresses, including this bridge address.
        assert!(nodes.on_node(number, "http://[fd95::1]:8095/").contains("host="));
    }
    for number in 1..=3 {
        nodes.docker(number).ok(&format!("rm -f probe{number}"));
    }
}

fn services_have_addresses_of_the_lan(nodes: &Nodes) {
    let [a, b, c, _] = nodes.address(1).octets();
    // Each node allocates addresses from its own range.
    for number in 1..=3 {
        let range = format!("{a}.{b}.{c}.{}/28", 160 + 16 * number);
        nodes.docker(number).ok(&format!(
            "network create --config-only --subnet {a}.{b}.{c}.0/24 --gateway {a}.{b}.{c}.1 --ip-range {range} -o parent={} lan-here",
            nodes.uplink(number)
        ));
    }
    let docker = nodes.docker(1);
    docker.ok("network create -d macvlan --scope swarm --config-from lan-here --attachable lan");
    let street = nodes.service("street").global().network("lan").create();
    for number in 1..=3 {
        let id = street.containers_on(number).concat();
        let address = nodes.docker(number).ok_args(&[
            "inspect",
            "--format",
            "{{.NetworkSettings.Networks.lan.IPAddress}}",
            &id,
        ]);
        assert!(address.starts_with(&format!("{a}.{b}.{c}.")), "{address}");
        // Any machine on the LAN can reach the task, as it can reach the nodes.
        wait::until("the task answers in the LAN", WAIT_TIMEOUT, || {
            nodes.try_from_outside(&format!("http://{address}:80/"))
        });
    }
    drop(street);
    wait::until("the network can be removed", WAIT_TIMEOUT, || {
        let answer = docker.try_run(["network", "rm", "lan"]);
        wait::that(answer.code == 0, answer.err)
    });
    for number in 1..=3 {
        wait::until("nothing of it stays on the nodes", WAIT_TIMEOUT, || {
            let answer = nodes.docker(number).try_run(["network", "rm", "lan-here"]);
            let left = nodes.docker(number).ok_args(&[
                "network",
                "ls",
                "--filter",
                "driver=macvlan",
                "--format",
                "{{.Name}}",
            ]);
            wait::that(!answer.err.contains("in use") && left.is_empty(), format!("{} {left}", answer.err))
        });
    }
}

fn overlay_create_ls_inspect_rm(nodes: &Nodes) {
    nodes.docker(1).ok("network create -d overlay --attachable --subnet 10.61.0.0/24 wide");
    for docker in nodes.all() {
        assert_eq!(
            docker.ok_args(&["network", "ls", "--filter", "name=wide", "--format", "{{.Driver}} {{.Scope}}"]),
            "overlay swarm"
        );
        assert_eq!(docker.inspect("wide")["IPAM"]["Config"][0]["Subnet"], "10.61.0.0/24");
    }
    // Internally the container's attachment to the network is a task, but clients must not see it.
    nodes.docker(2).ok(&format!("run -d --name guest --network wide {} sleep 300", image(nodes)));
    assert!(!nodes.docker(2).ok("node ps self").contains("guest"));
    assert!(nodes.docker(1).fails("network rm wide").err.contains("in use"));
    nodes.docker(2).ok("rm -f guest");
    assert!(nodes.docker(2).fails("network create -d overlay wide").err.contains("already exists"));
    wait::until("the network can be removed", WAIT_TIMEOUT, || {
        let answer = nodes.docker(3).try_run(["network", "rm", "wide"]);
        wait::that(answer.code == 0, answer.err)
    });
    assert!(nodes.docker(1).fails("network inspect wide").err.contains("wide"));
}

fn a_service_is_reached_by_name_from_every_node(nodes: &Nodes) {
    let _mesh = nodes.overlay("mesh1", "--attachable");
    let _echo = nodes.service("echo").replicas(6).network("mesh1").create();
    for number in 1..=3 {
        let docker = nodes.docker(number);
        docker.ok(&format!("run -d --name probe{number} --network mesh1 {} sleep 300", image(nodes)));
        let exec = |args: &str| docker.ok(&format!("exec probe{number} /sample-server {args}"));
        assert_eq!(exec("dns echo").lines().count(), 1);
        wait::until("six tasks by name", WAIT_TIMEOUT, || {
            let found = exec("dns tasks.echo");
            wait::that(found.lines().count() == 6, found)
        });
        // Each connection goes to a random backend. The chance that 120 connections miss one of six backends
        // is about 10^-9.
        let answers = exec("get http://echo/ 120");
        assert_eq!(values(&answers, "host").len(), 6, "from node {number}: {answers}");
        let own = docker.ok(&format!("exec probe{number} hostname -i"));
        let clients = values(&answers, "client");
        assert!(
            clients.iter().all(|c| own.split_whitespace().any(|ip| c.starts_with(&format!("{ip}:")))),
            "{own}: {clients:?}"
        );
        let vip = exec("dns echo");
        assert_eq!(values(&exec(&format!("udp {vip}:80 hi 120")), "host").len(), 6);
        assert!(docker.ok(&format!("exec probe{number} ping -c 2 -W 2 echo")).contains("2 packets received"));
    }
    for number in 1..=3 {
        nodes.docker(number).ok(&format!("rm -f probe{number}"));
    }
}

fn plain_containers_join_and_find_each_other(nodes: &Nodes) {
    let _mesh = nodes.overlay("mesh2", "");
    for number in 1..=3 {
        nodes.docker(number).ok(&format!(
            "run -d --name plain{number} --network mesh2 --network-alias alias{number} {}",
            image(nodes)
        ));
    }
    for from in 1..=3 {
        for to in 1..=3 {
            for name in [format!("plain{to}"), format!("alias{to}")] {
                wait::until(&format!("{name} answers node {from}"), WAIT_TIMEOUT, || {
                    let answer = nodes.docker(from).try_run([
                        "exec",
                        &format!("plain{from}"),
                        "/sample-server",
                        "get",
                        &format!("http://{name}/"),
                    ]);
                    wait::that(answer.code == 0, answer.err)
                });
            }
        }
    }
    nodes.docker(2).ok("rm -f plain2");
    wait::until("the name is gone everywhere", WAIT_TIMEOUT, || {
        let answer = nodes.docker(1).try_run(["exec", "plain1", "/sample-server", "dns", "plain2"]);
        wait::that(answer.code != 0, answer.out)
    });
    nodes.docker(1).ok("rm -f plain1");
    nodes.docker(3).ok("rm -f plain3");
}

fn an_address_that_cannot_be_had_is_refused_with_the_reason(nodes: &Nodes) {
    let image = image(nodes);
    let _narrow = nodes.overlay("narrow", "--subnet 10.62.0.0/29");
    let run = |number: usize, flags: &str| {
        let line = format!("run -d --network narrow {flags} {image} sleep 300");
        nodes.docker(number).try_run(line.split(' ').filter(|word| !word.is_empty()))
    };
    assert_eq!(run(1, "--name n1 --ip 10.62.0.5").code, 0);
    let taken = run(2, "--name n2 --ip 10.62.0.5");
    assert!(taken.err.contains("address 10.62.0.5 is already in use in network narrow"), "{taken:?}");
    let outside = run(2, "--name n3 --ip 10.63.0.5");
    assert!(outside.err.contains("address 10.63.0.5 is not in a subnet of network narrow"), "{outside:?}");
    for number in 4..=7 {
        assert_eq!(run(2, &format!("--name n{number}")).code, 0);
    }
    let full = run(2, "--name n8");
    assert!(full.err.contains("no free address in network narrow (10.62.0.0/29)"), "{full:?}");
    nodes.docker(1).ok("rm -f n1");
    nodes.docker(2).ok("rm -f n2 n3 n4 n5 n6 n7 n8");
}

fn a_vip_follows_its_tasks(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let _mesh = nodes.overlay("mesh3", "");
    let follow = nodes.service("follow").replicas(3).flags("--restart-delay 0s").network("mesh3").create();
    docker.ok(&format!("run -d --name watcher --network mesh3 {} sleep 300", IMAGE));
    let before = wait::until("three answer", WAIT_TIMEOUT, || {
        let answers =
            docker.try_run(["exec", "watcher", "/sample-server", "get", "http://follow/", "30"]).out;
        let hosts = values(&answers, "host");
        if hosts.len() == 3 { Ok(hosts) } else { Err(answers) }
    });
    let (number, id) = follow.container();
    nodes.docker(number).ok(&format!("kill {id}"));
    wait::until("another task took its place, and only living ones answer", WAIT_TIMEOUT, || {
        let answer = docker.try_run(["exec", "watcher", "/sample-server", "get", "http://follow/", "30"]);
        let hosts = values(&answer.out, "host");
        wait::that(
            answer.code == 0 && hosts.len() == 3 && hosts != before,
            format!("{hosts:?} {}", answer.err),
        )
    });
    docker.ok("service scale -d follow=1");
    wait::until("one answers", WAIT_TIMEOUT, || {
        let answer = docker.try_run(["exec", "watcher", "/sample-server", "get", "http://follow/", "10"]);
        wait::that(
            answer.code == 0 && values(&answer.out, "host").len() == 1,
            format!("{} {}", answer.out, answer.err),
        )
    });
    docker.ok("rm -f watcher");
}

/// Clustered applications advertise their own hostname to peers.
fn tasks_are_found_by_the_host_names_that_they_have(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let _mesh = nodes.overlay("mesh6", "");
    let host = "--hostname {{.Service.Name}}-on-{{.Node.Hostname}}";
    let named = nodes.service("named").global().network("mesh6").flags(host).submit();
    let nameless = nodes.service("nameless").replicas(3).network("mesh6").create();
    named.await_tasks(3);
    docker.ok(&format!("run -d --name caller --network mesh6 {IMAGE} sleep 300"));
    let mut names: Vec<String> = (1..=3).map(|n| format!("named-on-{}", nodes.hostname(n))).collect();
    let (number, id) = nameless.container();
    names.push(nodes.docker(number).ok(&format!("exec {id} hostname")));
    for name in names {
        wait::until(&name, WAIT_TIMEOUT, || {
            let found = docker.try_run(["exec", "caller", "/sample-server", "dns", &name]);
            wait::that(
                found.code == 0 && found.out.lines().count() == 1,
                format!("{}{}", found.out, found.err),
            )
        });
    }
    // Reverse proxies use the network ID to find task addresses.
    let task = docker.ok("service ps -q named").lines().next().unwrap_or_default().to_owned();
    let attachment = docker.inspect(&task)["NetworksAttachments"][0].clone();
    assert_eq!(attachment["Network"]["Spec"]["Name"], "mesh6", "{attachment}");
    assert_eq!(attachment["Network"]["ID"], docker.inspect("mesh6")["Id"], "{attachment}");
    docker.ok("rm -f caller");
}

fn dnsrr_answers_with_the_tasks(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let _mesh = nodes.overlay("mesh4", "");
    let rr = nodes.service("rr").replicas(3).network("name=mesh4,alias=round");
    let _rr = rr.flags("--endpoint-mode dnsrr").create();
    docker.ok(&format!("run -d --name asker --network mesh4 {} sleep 300", IMAGE));
    for name in ["rr", "round"] {
        wait::until(name, WAIT_TIMEOUT, || {
            let found = docker.try_run(["exec", "asker", "/sample-server", "dns", name]).out;
            wait::that(found.lines().count() == 3, found)
        });
    }
    docker.ok("rm -f asker");
}

fn large_packets_pass(nodes: &Nodes) {
    let _mesh = nodes.overlay("mesh5", "");
    nodes.docker(1).ok(&format!("run -d --name big1 --network mesh5 {} sleep 300", IMAGE));
    nodes.docker(2).ok(&format!("run -d --name big2 --network mesh5 {} sleep 300", image(nodes)));
    wait::until("large pings pass", WAIT_TIMEOUT, || {
        let answer =
            nodes.docker(1).try_run(["exec", "big1", "ping", "-c", "2", "-W", "2", "-s", "4000", "big2"]);
        wait::that(answer.out.contains("2 packets received"), format!("{}{}", answer.out, answer.err))
    });
    nodes.docker(1).ok("rm -f big1");
    nodes.docker(2).ok("rm -f big2");
}

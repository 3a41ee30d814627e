//! QoS classes on three nodes with 200 Mbit/s links (docs/guides/qos-classes.md), each measured against a
//! noisy neighbor.

use acceptance::cluster::{WAIT_TIMEOUT, image, running, with_image};
use acceptance::container::{Container, Flow};
use acceptance::nodes::{IMAGE, Nodes, Setup};
use acceptance::suite::{Case, Suite, case, full};
use acceptance::wait;
use std::net::TcpListener;
use std::process::Command;
use std::time::{Duration, Instant};

const CASES: &[Case<Nodes>] = &[
    full("a promised rate holds against a noisy neighbour, in both directions and after a restart", promises).serial(),
    full("gold goes before containers without a class, and these before best-effort", priorities).serial(),
    case("limits hold between neighbours, are shown beside the use, and follow their class", limits).serial(),
    case("the scheduler reserves what is promised", reservations),
    full(
        "a disk's rate and operations are limited, also by a Compose file, and processors are shared by weight",
        disk_and_cpus,
    ).serial(),
    full("what can't be kept is refused with its reason", refusals),
    full("tasks on several nodes have fixed addresses of the nodes' own network", fixed_addresses),
];
const MEASUREMENT_DURATION: Duration = Duration::from_secs(3);

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    let up = || {
        let nodes = with_image(Setup::new(3).flags(&["--network-rate=eth0=200mbit"]).up());
        (2..=3).for_each(|number| nodes.import_quick_to_stop(number));
        nodes
    };
    suite.add("qos_classes", up, &[CASES]);
}

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "not all of {parts:?} are in:\n{text}");
}

/// Creates a single-task service on the first node with the Docker CLI. `rest` holds flags and optionally an
/// image and command.
fn submit(nodes: &Nodes, name: &str, class: &str, rest: &str) {
    let label = if class.is_empty() { String::new() } else { format!("--label gantry.class={class}") };
    let image = if rest.contains(IMAGE) { String::new() } else { image(nodes) };
    nodes.docker(1).ok(&format!(
        "service create -d --name {name} {label} --constraint node.hostname==node1 {rest} {image}"
    ));
}

fn task(nodes: &Nodes, name: &str, class: &str, rest: &str) -> Container {
    submit(nodes, name, class, rest);
    running(nodes, 1, name, 1);
    Container::of_service(nodes, name)
}

/// Measures one connection competing with a neighbor's four, and returns both rates in Mbit/s.
fn contest(
    own: (&Container, &TcpListener),
    noisy: (&Container, &TcpListener),
    way: fn(Flow) -> Flow,
) -> (f64, f64) {
    let flows = [own, noisy, noisy, noisy, noisy].map(|(guest, listener)| way(guest.flow_to(listener)));
    let rates = Flow::rates(flows.into(), MEASUREMENT_DURATION);
    (rates[0], rates[1..].iter().sum())
}

/// Repeats [`contest`] until both directions have the expected result, because a busy machine can skew a run.
fn wins(
    what: &str,
    own: (&Container, &TcpListener),
    noisy: (&Container, &TcpListener),
    holds: impl Fn(f64, f64) -> bool,
) {
    for (name, way) in [("out", (|flow| flow) as fn(Flow) -> Flow), ("in", Flow::reversed)] {
        wait::until(&format!("{what}, {name}"), WAIT_TIMEOUT, || {
            let (own, noisy) = contest(own, noisy, way);
            println!("  {what}, {name}: {own:.0} Mbit/s beside {noisy:.0}");
            wait::that(holds(own, noisy) && own + noisy < 215.0, format!("{own:.0} beside {noisy:.0}"))
        });
    }
}

fn outside(nodes: &Nodes) -> TcpListener {
    TcpListener::bind((nodes.outside_address(), 0)).expect("a socket")
}

/// Runs tc(8) on the first node.
fn tc(nodes: &Nodes, line: &str) -> String {
    let mut command = Command::new("/usr/sbin/tc");
    command.args(line.split(' ')).stdout(std::process::Stdio::piped());
    String::from_utf8_lossy(&nodes.spawn_on(1, command).wait_with_output().expect("tc").stdout).into_owned()
}

fn promises(nodes: &Nodes) {
    nodes.cli(1).ok("qos-class create video --network-in 150mbit --network-out 150mbit");
    nodes.docker(1).ok("network create -d overlay --attachable town");
    let (own, noisy) =
        (task(nodes, "own", "video", "--network town"), task(nodes, "noisy", "", "--network town"));
    let [second, third] = [2, 3].map(|node| Container::run(nodes, node, "far", "--network town"));
    let far = outside(nodes);
    wins("without a class", (&noisy, &far), (&noisy, &far), |own, noisy| own < 100.0 && noisy > 100.0);
    wins("through NAT", (&own, &far), (&noisy, &far), |own, noisy| own > 135.0 && noisy > 8.0);
    nodes.kill_daemon(1);
    nodes.start_daemon(1);
    wins("through the tunnel", (&own, &second.listen()), (&noisy, &third.listen()), |own, noisy| {
        own > 130.0 && noisy > 8.0
    });
    assert!(
        noisy.flow_to(&far).rate(MEASUREMENT_DURATION / 2) > 150.0,
        "what is promised but not used is free for others"
    );
    assert!(
        noisy.flow_to(&own.listen()).rate(MEASUREMENT_DURATION / 3) > 400.0,
        "the node's link does not limit what stays on the node"
    );
    let classes = || tc(nodes, "class show dev eth0");
    has(&classes(), &["rate 150Mbit"]);
    wait::until("the service is removed", WAIT_TIMEOUT, || {
        nodes.docker(1).call("DELETE", "services/own", &serde_json::Value::Null)
    });
    wait::until("its class is gone", WAIT_TIMEOUT, || {
        wait::that(!classes().contains("rate 150Mbit"), classes())
    });
}

fn priorities(nodes: &Nodes) {
    let [gold, plain, cheap] = [("gold", "gold"), ("plain", ""), ("cheap", "best-effort")]
        .map(|(name, class)| task(nodes, name, class, ""));
    let far = outside(nodes);
    wins("gold", (&gold, &far), (&plain, &far), |own, noisy| own > 150.0 && noisy > 5.0);
    wins("beside best-effort", (&plain, &far), (&cheap, &far), |own, _| own > 150.0);
}

fn limits(nodes: &Nodes) {
    let gantry = nodes.cli(1);
    gantry.ok("qos-class create small --network-in-limit 40mbit --network-out-limit 20mbit");
    let (own, neighbour) = (task(nodes, "own", "small", ""), Container::run(nodes, 1, "neighbour", ""));
    let (stats, tasks, rate) = std::thread::scope(|scope| {
        let flow = own.flow_to(&neighbour.listen());
        let rate = scope.spawn(|| flow.rate(MEASUREMENT_DURATION * 2));
        (gantry.ok("stats --no-stream"), nodes.cli(2).ok("service ps own"), rate.join().expect("a rate"))
    });
    println!("{stats}\n{tasks}");
    for text in [stats, tasks] {
        has(&text, &["USED (GUARANTEED)", "small", "(limit 40mbit)"]);
        let used = text
            .split("out ")
            .nth(1)
            .and_then(|rest| rest.split("mbit (limit 20mbit)").next()?.parse::<f64>().ok());
        assert!(used.is_some_and(|used| (12.0..24.0).contains(&used)), "{text}");
    }
    assert!((16.0..21.0).contains(&rate), "{rate} out");
    wait::until("what arrives is limited", WAIT_TIMEOUT, || {
        let inward = neighbour.flow_to(&own.listen()).rate(MEASUREMENT_DURATION);
        wait::that((30.0..43.0).contains(&inward), format!("{inward} in"))
    });

    // An update from the Docker CLI, which is unaware of QoS settings, must preserve them.
    nodes.docker(1).ok("service update -d --label-add other=label own");
    has(&gantry.ok("qos-class ls"), &["network-out-limit=20mbit", "own", "best-effort"]);
    has(&gantry.fails("qos-class rm small").err, &["in use", "own"]);
    assert_eq!(nodes.docker(1).ok("service ps -q own").lines().count(), 1);
    gantry.ok("qos-class update small --network-out-limit=");
    let new = wait::until("the task is replaced", WAIT_TIMEOUT, || {
        nodes.try_container_of("own").and_then(|(_, id)| wait::that(id != own.name, "no").map(|()| id))
    });
    assert!(
        Container::find(nodes, 1, &new).flow_to(&neighbour.listen()).rate(MEASUREMENT_DURATION / 3) > 200.0
    );
}

fn waits_for(nodes: &Nodes, service: &str, words: &[&str]) {
    wait::until(&format!("{service} says {words:?}"), WAIT_TIMEOUT, || {
        let said = nodes.docker(1).ok(&format!("service ps --no-trunc {service}"));
        wait::that(words.iter().all(|word| said.contains(word)), said)
    });
}

fn reservations(nodes: &Nodes) {
    nodes.cli(1).ok("qos-class create wide --network-out 100mbit");
    let _wide = nodes.service("wide").replicas(4).flags("--label gantry.class=wide").submit();
    waits_for(
        nodes,
        "wide",
        &["insufficient resources on 3 nodes", "holds network-out-kbit 100000 on node1"],
    );
    wait::until("three tasks run", WAIT_TIMEOUT, || {
        wait::that(nodes.docker(1).ok("service ls").contains("3/4"), "no")
    });
    nodes.cli(1).ok("qos-class create wider --network-in 1gbit");
    submit(nodes, "wider", "wider", "");
    waits_for(
        nodes,
        "wider",
        &["guarantees 1gbit (network-in), but no node can guarantee more than 180mbit"],
    );
    nodes.cli(1).ok("qos-class create huge --memory-protection 100t");
    submit(nodes, "huge", "huge", "");
    waits_for(nodes, "huge", &["insufficient resources"]);
}

fn disk_and_cpus(nodes: &Nodes) {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder");
    nodes.cli(1).ok("qos-class create slow --disk-rate 512k");
    let mount = format!("--mount type=bind,src={},dst=/store", dir.path().display());
    let write = |guest: Container| {
        let begin = Instant::now();
        has(
            &guest.sh("busybox dd if=/dev/zero of=/store/file bs=64k count=32 oflag=direct"),
            &["32+0 records out"],
        );
        begin.elapsed()
    };
    assert!(write(task(nodes, "slow", "slow", &mount)) > MEASUREMENT_DURATION);
    // The kernel enforces this value exactly, whereas a limit of 8 would allow 13 (findings/).
    nodes.cli(1).ok("qos-class create rare --disk-iops 5");
    let file = nodes.path("rare.yaml");
    let text = format!(
        "services:\n  db:\n    image: {}\n    volumes: ['{}:/store']\n    x-gantry: {{class: rare}}\n    \
         deploy: {{placement: {{constraints: [node.hostname==node1]}}}}\n",
        image(nodes),
        dir.path().display()
    );
    std::fs::write(&file, text).expect("the Compose file");
    nodes.cli(1).ok(&format!("up -p rare -f {}", file.display()));
    assert!(write(Container::of_service(nodes, "rare_db")) > MEASUREMENT_DURATION);
    let fast = [task(nodes, "fast", "", &mount), Container::of_service(nodes, "fast")];
    // A neighbor that writes continuously is throttled to its QoS class, leaving bandwidth for others.
    let noise = "busybox dd if=/dev/zero of=/store/noise bs=64k count=100000 oflag=direct";
    let _noisy = task(nodes, "noisy", "slow", &format!("{mount} {} {noise}", image(nodes)));
    let size = || std::fs::metadata(dir.path().join("noise")).map_or(0, |file| file.len());
    wait::until("the neighbour writes", WAIT_TIMEOUT, || wait::that(size() > 0, ""));
    let (begin, written) = (Instant::now(), size());
    assert!(fast.into_iter().any(|guest| write(guest) < MEASUREMENT_DURATION));
    assert!(size() - written <= (begin.elapsed().as_secs() + 5) << 19, "{} bytes", size() - written);

    let busy = format!("{} busybox sha256sum /dev/zero", image(nodes));
    let pair =
        [("gold", "gold"), ("cheap", "best-effort")].map(|(name, class)| task(nodes, name, class, &busy));
    pair.iter().for_each(|guest| drop(guest.docker.ok(&format!("update --cpuset-cpus 0 {}", guest.name))));
    let used = || {
        pair.each_ref().map(|guest| {
            let stats = guest
                .docker
                .get(&format!("containers/{}/stats?stream=0&one-shot=1", guest.name))
                .expect("statistics");
            stats["cpu_stats"]["cpu_usage"]["total_usage"].as_f64().expect("its time") / 1e9
        })
    };
    let before = used();
    let [gold, cheap] = wait::until("gold has had a second", WAIT_TIMEOUT, || {
        let now = used();
        wait::that(now[0] - before[0] > 1.0, format!("{now:?}"))
            .map(|()| [now[0] - before[0], now[1] - before[1]])
    });
    assert!(gold > cheap * 10.0, "{gold} s beside {cheap} s");
}

fn refusals(nodes: &Nodes) {
    let (docker, gantry) = (nodes.docker(1), nodes.cli(1));
    has(
        &docker.fails(&format!("service create -d --label gantry.class=glod {}", image(nodes))).err,
        &["unknown QoS class glod", "gold"],
    );
    has(
        &gantry.fails("qos-class create odd --network-in 2mbit --network-in-limit 1mbit").err,
        &["network-in: must not exceed"],
    );
    has(&gantry.fails("qos-class create gold --cpu-shares 9").err, &["class gold already exists"]);
    has(&gantry.fails("qos-class rm gold").err, &["built in"]);
    gantry.ok("qos-class create small --network-out-limit 1mbit");
    submit(nodes, "open", "small", "--network host");
    waits_for(nodes, "open", &["class small", "no network of its own"]);
    if !std::path::Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
        gantry.ok("qos-class create quick --disk-latency 5ms");
        submit(nodes, "quick", "quick", "");
        waits_for(nodes, "quick", &["disk-latency needs cgroup v2"]);
    }
    // `cargo xtask vm` has a kernel with quotas and VLANs.
    for (line, reason) in [
        ("volume create -o size=8m small", "does not enforce project quotas"),
        ("network create -d macvlan -o parent=eth0.7 lan", "modprobe 8021q"),
    ] {
        let answer = docker.try_run(line.split(' '));
        assert!(answer.code == 0 || answer.err.contains(reason), "{}", answer.err);
    }
}

fn fixed_addresses(nodes: &Nodes) {
    for node in 1..=3 {
        nodes.docker(node).ok("network create --config-only --subnet 198.51.100.0/24 -o parent=eth0 here");
    }
    nodes.docker(1).ok("network create -d macvlan --scope swarm --config-from here lan");
    let service = |name: &str, node: usize, last: u8| {
        let place = format!("deploy: {{placement: {{constraints: [node.hostname==node{node}]}}}}");
        format!(
            "  {name}: {{image: '{}', networks: {{lan: {{ipv4_address: 198.51.100.{last}}}}}, {place}}}\n",
            image(nodes)
        )
    };
    let path = nodes.path("lan.yaml");
    let up = |node: usize| {
        let text = format!(
            "services:\n{}{}networks: {{lan: {{external: true}}}}",
            service("one", 1, 11),
            service("two", node, 12)
        );
        std::fs::write(&path, text).expect("the file");
        nodes.cli(1).ok(&format!("compose -p lan -f {} up", path.display()));
        let one = Container::of_service(nodes, "lan_one");
        wait::until("the other one answers", WAIT_TIMEOUT, || {
            let said = one.sh("/sample-server get http://198.51.100.12/");
            wait::that(said.contains("client=198.51.100.11"), said)
        });
        assert_eq!(nodes.container_of("lan_two").0, node);
    };
    up(2);
    let (_, old) = nodes.container_of("lan_two");
    up(3);
    let time = |node: usize, id: &str, field: &str| {
        let shown = nodes.docker(node).inspect(id)["State"][field].clone();
        serde_json::from_value::<jiff::Timestamp>(shown).expect("a time")
    };
    let new = nodes.container_of("lan_two").1;
    assert!(time(2, &old, "FinishedAt") < time(3, &new, "StartedAt"), "two had the address at once");
    nodes.cli(1).ok(&format!("compose -p lan -f {} down", path.display()));
    wait::until("the network is removed", WAIT_TIMEOUT, || {
        nodes.docker(1).call("DELETE", "networks/lan", &serde_json::Value::Null)
    });
}

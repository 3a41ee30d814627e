//! Request-based autoscaling.

use crate::http_ingress::{answers, ask, told};
use acceptance::cluster::{WAIT_TIMEOUT, image, values};
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, case, full};
use acceptance::traffic::{RequestFn, Traffic};
use acceptance::{request, wait};
use std::time::{Duration, Instant};

pub const CASES: &[Case<Nodes>] = &[
    case("a service that nobody calls has no task, and the first request brings one", to_zero_and_back),
    case("a service grows with its requests, and shrinks when they end", grows_and_shrinks),
    full("a connection wakes a service, by its port and by its name", woken_by_a_connection),
    full("a service grows with the processor time of its tasks", grows_with_processor_time),
    full("a figure of the user decides, and without it nothing is removed", follows_a_figure),
    full("a schedule has tasks ready in time", ready_in_time),
    full("a wrong policy is refused", refused),
];

fn number(nodes: &Nodes, service: &str) -> u64 {
    nodes.docker(1).inspect(service)["GantryScale"]["Replicas"].as_u64().unwrap_or(99)
}

fn to_zero_and_back(nodes: &Nodes) {
    let flags = "--label gantry.http.host=rare.example --label gantry.scale.min=0 --label gantry.scale.max=3";
    let calm = "--label gantry.scale.idle=2s --label gantry.scale.calm=1s";
    // Do not wait for a task: the service may scale to zero before its first one runs.
    let rare = nodes.service("rare").flags(flags).flags(calm).submit();
    answers(nodes, "rare.example");
    wait::until("it has no task", WAIT_TIMEOUT, || {
        let left = rare.containers();
        wait::that(number(nodes, "rare") == 0 && left.is_empty(), format!("{left:?}"))
    });
    assert!(nodes.docker(1).ok("service ls --filter name=rare --format {{.Replicas}}").starts_with("0/0"));
    let begun = Instant::now();
    let address = format!("{}:80", nodes.address(3));
    let answer = request::get_within(Duration::from_secs(14), &address, "rare.example", "");
    assert!(answer.as_ref().is_ok_and(|text| text.contains("host=")), "{answer:?}");
    println!("  the first request was answered after {} ms", begun.elapsed().as_millis());
    let told = "events --since 60s --until 0s --filter type=service --format";
    let told: Vec<&str> = told.split(' ').chain(["{{json .Actor.Attributes}}"]).collect();
    wait::until("the events say why", WAIT_TIMEOUT, || {
        let events = nodes.docker(1).ok_args(&told);
        wait::that(
            events.contains("no requests for 2 seconds") && events.contains("request received"),
            events,
        )
    });
    let spec = nodes.docker(1).inspect("rare")["Spec"]["Mode"]["Replicated"]["Replicas"].clone();
    assert_eq!(spec, 1, "the user's number stays");
}

fn grows_and_shrinks(nodes: &Nodes) {
    let flags = "--label gantry.http.host=sale.example --label gantry.scale.min=1 --label gantry.scale.max=4";
    let policy = "--label gantry.scale.at-once=2 --label gantry.scale.calm=3s";
    let sale = nodes.service("sale").flags(flags).flags(policy).create();
    answers(nodes, "sale.example");
    let one = || -> RequestFn {
        let address = format!("{}:80", nodes.address(2));
        Box::new(move || request::get_at(&address, "sale.example", "?ms=200"))
    };
    let failed = |_: Duration, answer: &Result<String, String>| answer.as_ref().err().cloned();
    let traffic = Traffic::start((0..8).map(|_| one()).collect(), failed);
    wait::until("it has grown", WAIT_TIMEOUT, || wait::that(number(nodes, "sale") == 4, "not yet"));
    sale.await_tasks(4);
    let told = nodes.cli(1).try_run(["service", "ps", "sale"]).err;
    assert!(told.contains("sale is scaled to 4: ") && told.contains("requests"), "{told}");
    // The Docker CLI must wait for the autoscaled replica count, not the configured one.
    nodes.docker(1).ok("service update --detach=false --label-add a=b sale");
    let (count, warnings) = traffic.stop();
    assert!(warnings.is_empty(), "{count} requests: {warnings:?}");
    wait::until("it has shrunk", WAIT_TIMEOUT, || wait::that(number(nodes, "sale") == 1, "not yet"));
    assert!(ask(nodes, 2, "sale.example", "").is_ok());
}

fn woken_by_a_connection(nodes: &Nodes) {
    let _network = nodes.overlay("inner", "");
    let flags = "--label gantry.scale.min=0 --label gantry.scale.max=2 --label gantry.scale.idle=2s --label gantry.scale.calm=1s";
    let store = nodes.service("store").network("inner").publish("7000:80").flags(flags).submit();
    let _client = nodes.service("client").network("inner").create();
    let asleep = || {
        wait::until("it has no task", WAIT_TIMEOUT, || {
            let left = store.containers();
            wait::that(number(nodes, "store") == 0 && left.is_empty(), format!("{left:?}"))
        });
    };
    for node in [1, 3] {
        asleep();
        let begun = Instant::now();
        let address = format!("{}:7000", nodes.address(node));
        let answer = request::get_within(Duration::from_secs(20), &address, "store", "");
        assert!(answer.as_ref().is_ok_and(|text| text.contains("host=")), "{answer:?}");
        println!("  by its port at node {node}: after {} ms", begun.elapsed().as_millis());
    }
    asleep();
    let (node, client) = nodes.container_of("client");
    let begun = Instant::now();
    let answer = nodes.docker(node).ok_args(&["exec", &client, "/sample-server", "get", "http://store/"]);
    assert!(answer.contains("host="), "{answer}");
    println!("  by its name in a container: after {} ms", begun.elapsed().as_millis());
    // Clients on other networks must not get through.
    let inner = nodes.docker(1).inspect("inner")["Id"].clone();
    let endpoint = nodes.docker(1).inspect("store")["Endpoint"]["VirtualIPs"].clone();
    let vips = endpoint.as_array().cloned().unwrap_or_default();
    let vip = vips.iter().find(|vip| vip["NetworkID"] == inner).and_then(|vip| vip["Addr"].as_str());
    let url = format!("http://{}/", vip.and_then(|vip| vip.split('/').next()).expect("a virtual address"));
    let stranger = nodes.docker(node).try_run(["run", "--rm", &image(nodes), "/sample-server", "get", &url]);
    assert!(stranger.code != 0 && !stranger.out.contains("host="), "{stranger:?}");
    // A task that is still running may already be past its idle timeout, so start with a new one.
    asleep();
    let address = format!("{}:7000", nodes.address(2));
    let host = |answer: Result<String, String>| values(&answer.expect("it is answered"), "host");
    let first_host = host(request::get_within(WAIT_TIMEOUT, &address, "store", ""));
    assert_eq!(first_host.len(), 1, "{first_host:?}");
    // Short connections keep the service awake for three idle timeouts. Avoid CLI calls here, which could
    // take longer than one timeout.
    for _ in 0..10 {
        std::thread::sleep(Duration::from_millis(600));
        assert_eq!(host(request::get_at(&address, "store", "")), first_host, "it was in use");
    }
    // An open connection also keeps the service awake.
    let mut open = std::net::TcpStream::connect(&address).expect("it is taken");
    std::io::Write::write_all(&mut open, b"GET /?ms=5000 HTTP/1.1\r\nHost: store\r\n\r\n")
        .expect("it is sent");
    let mut first = [0; 15];
    std::io::Read::read_exact(&mut open, &mut first).expect("it is answered in the end");
    assert_eq!(&first, b"HTTP/1.1 200 OK");
    // The connection is still open, so the service cannot go idle during slow CLI calls.
    assert_eq!(store.containers(), first_host, "it was in use");
    assert_eq!(number(nodes, "store"), 1);
}

fn grows_with_processor_time(nodes: &Nodes) {
    let policy = "--label gantry.scale.max=3 --label gantry.scale.cpu=50% --limit-cpu 0.2";
    let _busy = nodes.service("busy").flags(policy).runs_script("while :; do :; done").submit();
    wait::until("it has grown", WAIT_TIMEOUT, || {
        wait::that((2..=3).contains(&number(nodes, "busy")), "not yet")
    });
    let reason = nodes.docker(1).inspect("busy")["GantryScale"]["Reason"].to_string();
    assert!(reason.contains("CPUs in use"), "{reason}");
}

fn follows_a_figure(nodes: &Nodes) {
    // Serve a custom metric over HTTP for the leader to poll.
    let script = "echo 45 > /tmp/index.html; exec busybox httpd -f -h /tmp";
    let figure = nodes.service("figure").publish("7100:80").runs_script(script).create();
    let address = format!("gantry.scale.metric=http://{}:7100/", nodes.address(1));
    let policy =
        "--label gantry.scale.max=5 --label gantry.scale.metric-each=20 --label gantry.scale.calm=1s";
    let _work = nodes.service("work").flags(policy).flag("--label", &address).submit();
    wait::until("it has grown", WAIT_TIMEOUT, || wait::that(number(nodes, "work") == 3, "not yet"));
    drop(figure);
    wait::until("it says why it stays as it is", WAIT_TIMEOUT, || {
        let scale = nodes.docker(1).inspect("work")["GantryScale"].to_string();
        wait::that(scale.contains("metric is unavailable"), scale)
    });
    assert_eq!(number(nodes, "work"), 3);
}

fn ready_in_time(nodes: &Nodes) {
    let _sale = nodes
        .service("midnight")
        .flags("--label gantry.scale.max=4 --label gantry.scale.zone=Europe/Berlin")
        .flag("--label", "gantry.scale.schedule=0 3 1 1 * for 1h: 4; * * * * * for 2m: 3")
        .submit();
    wait::until("there are as many as the schedule says", WAIT_TIMEOUT, || {
        wait::that(number(nodes, "midnight") == 3, "not yet")
    });
}

fn refused(nodes: &Nodes) {
    let told = told(nodes, "gantry.scale.max=many");
    assert!(told.code != 0 && told.err.contains("non-negative integer"), "{} {}", told.out, told.err);
}

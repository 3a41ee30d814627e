//! Hostname-based HTTP ingress on three nodes.

mod autoscaling;
mod browser;
pub mod certificates;
mod config;
mod dashboard;
mod dns_challenges;
mod draining;
mod floating_ip;
mod forwarding;
mod functions;
mod grpc;
mod load_balancer;
mod node_failure;
mod ports;
mod python;
mod renewal;
mod smuggling;
mod staged_updates;
mod waiting;
mod websocket;

use acceptance::cluster::{WAIT_TIMEOUT, image, values, with_image};
use acceptance::docker::CommandOutput;
use acceptance::nodes::{Nodes, Setup};
use acceptance::suite::{Case, Suite, case, full};
use acceptance::traffic::{RequestFn, Traffic};
use acceptance::{request, wait};
use certificates::with_acme;
use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

const CASES: &[Case<Nodes>] = &[
    case("every node answers for a host name, wherever the tasks are", every_node_answers),
    full("a Compose file names a host, and a cookie keeps a client with one task", composed_and_sticky),
    case("labels for Traefik mean the same", traefik),
    full("what can't be done is said at once", warnings),
    full("no request by name is lost while a service is updated, scaled and drained", nothing_is_lost),
    full("a router that is killed is there again, and nobody is refused", killed_router),
    full(
        "requests go on while a daemon restarts, and its router learns of new tasks afterwards",
        restarted_daemon,
    ),
    full("a request waits for a service that is being started", waits),
];

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add("http_ingress", dns_challenges::up, &[dns_challenges::CASES]);
    suite.add("http_ingress", waiting::up, &[waiting::CASES]);
    suite.add("http_ingress", ports::up, &[ports::CASES]);
    let up = || with_acme(with_image(Setup::new(3).up()));
    suite.add(
        "http_ingress",
        up,
        &[
            CASES,
            autoscaling::CASES,
            draining::CASES,
            functions::CASES,
            certificates::CASES,
            config::CASES,
            dashboard::CASES,
            load_balancer::CASES,
            renewal::CASES,
            websocket::CASES,
            grpc::CASES,
            forwarding::CASES,
            node_failure::CASES,
            staged_updates::CASES,
            smuggling::CASES,
        ],
    );
    suite.add("http_ingress", floating_ip::up, &[floating_ip::CASES]);
    suite.add("http_ingress", browser::up, &[browser::CASES]);
}

/// Sends a GET request for `host` to a node.
fn ask(nodes: &Nodes, node: usize, host: &str, path: &str) -> Result<String, String> {
    request::get_at(&format!("{}:80", nodes.address(node)), host, path)
}

/// Waits until every node serves `host`.
fn answers(nodes: &Nodes, host: &str) {
    for node in 1..=3 {
        wait::until(&format!("node {node} answers for {host}"), WAIT_TIMEOUT, || {
            ask(nodes, node, host, "").map(drop)
        });
    }
}

fn every_node_answers(nodes: &Nodes) {
    let place = format!("--constraint node.hostname=={}", nodes.hostname(2));
    let _web = nodes.service("web").flags("--label gantry.http.host=shop.example").flags(&place).create();
    answers(nodes, "shop.example");
    for node in 1..=3 {
        assert!(ask(nodes, node, "other.example", "").is_err_and(|reason| reason.contains("404")));
    }
}

fn composed_and_sticky(nodes: &Nodes) {
    let (file, keys) = (nodes.path("cart.yaml"), "x-gantry: {host: cart.example, sticky: seat}");
    let text = format!("services:\n  web: {{image: '{}', deploy: {{replicas: 2}}, {keys}}}\n", image(nodes));
    std::fs::write(&file, text).expect("the Compose file");
    nodes.cli(1).ok(&format!("up -p cart -f {}", file.display()));
    // Returns raw responses, including headers.
    let visits = |node: usize, count: usize, header: &str| -> String {
        let request = format!("GET / HTTP/1.1\r\nHost: cart.example\r\n{header}Connection: close\r\n\r\n");
        let visit = |_| {
            let mut stream = TcpStream::connect((nodes.address(node), 80)).expect("a connection");
            stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a time limit");
            stream
                .write_all(request.as_bytes())
                .and_then(|()| std::io::read_to_string(stream))
                .expect("an answer")
        };
        (0..count).map(visit).collect()
    };
    answers(nodes, "cart.example");
    let first = visits(1, 1, "");
    let seat = first.split("seat=").nth(1).and_then(|rest| rest.split([';', '\r']).next()).expect(&first);
    for node in 1..=3 {
        wait::until("without the cookie, both tasks answer", WAIT_TIMEOUT, || {
            let seen = visits(node, 10, "");
            wait::that(values(&seen, "host").len() == 2, seen)
        });
        let kept = visits(node, 10, &format!("Cookie: seat={seat}\r\n"));
        assert_eq!(values(&kept, "host"), values(&first, "host"), "node {node}");
    }
    nodes.cli(1).ok(&format!("compose -p cart -f {} down", file.display()));
}

fn traefik(nodes: &Nodes) {
    let rule = "Host(`api.example`) && PathPrefix(`/v1`)";
    let _api = nodes
        .service("api")
        .flags("--label traefik.enable=true --label traefik.http.services.api.loadbalancer.server.port=80")
        .flag("--label", &format!("traefik.http.routers.api.rule={rule}"))
        .flags("--label traefik.http.routers.api.middlewares=office")
        .flag("--label", "traefik.http.middlewares.office.ipallowlist.sourcerange=10.223.0.0/16")
        .create();
    wait::until("the path is answered", WAIT_TIMEOUT, || ask(nodes, 2, "api.example", "v1/x").map(drop));
    assert!(ask(nodes, 2, "api.example", "v2").is_err_and(|reason| reason.contains("404")));
    nodes.docker(1).ok(
        "service update -d --label-add traefik.http.middlewares.office.ipallowlist.sourcerange=192.0.2.0/24 api",
    );
    wait::until("others are refused", WAIT_TIMEOUT, || match ask(nodes, 3, "api.example", "v1") {
        Err(reason) if reason.contains("403") => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

/// Tries to create a service with `label` and returns the client's output.
fn told(nodes: &Nodes, label: &str) -> CommandOutput {
    let docker = nodes.docker(1);
    let image = image(nodes);
    let told = docker.try_run(["service", "create", "-d", "--name", "odd", "--label", label, &image]);
    let _removed = docker.try_run(["service", "rm", "odd"]);
    told
}

fn warnings(nodes: &Nodes) {
    let told = told(nodes, "gantry.http.hots=a.example");
    assert!(
        told.code == 0 && told.err.contains("unknown label gantry.http.hots"),
        "{} {}",
        told.out,
        told.err
    );
    let _misspelled = nodes.service("misspelled").flags("--label gantry.http.hots=a.example").submit();
    wait::until("the invalid route raises an alert", Duration::from_secs(90), || {
        let alerts = nodes.docker(1).get("gantry/alerts")?.to_string();
        if alerts.contains("InvalidRoute") && alerts.contains("gantry.http.hots") {
            Ok(())
        } else {
            Err(alerts)
        }
    });
}

/// Returns a request function for each node in `asked`.
fn asks(nodes: &Nodes, asked: &[usize], host: &'static str, path: &'static str) -> Vec<RequestFn> {
    let one = |node: &usize| -> RequestFn {
        let address = format!("{}:80", nodes.address(*node));
        Box::new(move || request::get_at(&address, host, path))
    };
    asked.iter().map(one).collect()
}

fn failed(_: Duration, answer: &Result<String, String>) -> Option<String> {
    answer.as_ref().err().cloned()
}

fn nothing_is_lost(nodes: &Nodes) {
    let flags = "--label gantry.http.host=busy.example --update-order start-first --update-monitor 500ms";
    let busy = nodes.service("busy").replicas(3).flags(flags).create();
    answers(nodes, "busy.example");
    let traffic = Traffic::start(asks(nodes, &[1, 2, 3, 2, 3], "busy.example", "?ms=20"), failed);
    let docker = nodes.docker(1);
    docker.ok("service update --env-add VERSION=2 busy");
    docker.ok("service scale busy=6");
    docker.ok("service scale busy=2");
    docker.ok(&format!("node update --availability drain {}", nodes.hostname(3)));
    busy.await_tasks(2);
    wait::until("the node is empty", WAIT_TIMEOUT, || {
        let left = busy.containers_on(3);
        wait::that(left.is_empty(), left.join(" "))
    });
    docker.ok(&format!("node update --availability active {}", nodes.hostname(3)));
    let (count, warnings) = traffic.stop();
    assert!(warnings.is_empty() && count > 200, "{count} requests, {warnings:?}");
}

/// Returns the PIDs of a node's reverse proxy.
fn routers(nodes: &Nodes, node: usize) -> Vec<i32> {
    let dir = nodes.run_dir(node).join("router").display().to_string();
    let processes = std::fs::read_dir("/proc").unwrap_or_else(|e| panic!("list processes: {e}")).flatten();
    let numbers = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let is_router = |pid: &i32| {
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let words: Vec<String> =
            line.split(|b| *b == 0).map(|word| String::from_utf8_lossy(word).into_owned()).collect();
        words.get(1).is_some_and(|word| word == "router") && words.contains(&dir)
    };
    numbers.filter(is_router).collect()
}

fn killed_router(nodes: &Nodes) {
    let place = format!("--constraint node.hostname!={}", nodes.hostname(2));
    let _web =
        nodes.service("web").replicas(2).flags("--label gantry.http.host=web.example").flags(&place).create();
    answers(nodes, "web.example");
    let others = Traffic::start(asks(nodes, &[1, 3], "web.example", ""), failed);
    let before = routers(nodes, 2);
    assert_eq!(before.len(), 1, "{before:?}");
    let address = format!("{}:80", nodes.address(2));
    let one: RequestFn = Box::new(move || request::get_at(&address, "web.example", ""));
    // Only in-flight requests may fail when the proxy is killed.
    let refused = |took: Duration, answer: &Result<String, String>| match answer {
        Err(reason) if reason.contains("refused") => Some(reason.clone()),
        _ if took > Duration::from_secs(2) => Some(format!("it took {took:?}")),
        _ => None,
    };
    let traffic = Traffic::start(vec![one], refused);
    let killed = Instant::now();
    for pid in &before {
        let pid = rustix::process::Pid::from_raw(*pid).expect("a process");
        let _has_ended = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
    }
    wait::until("there is another router", Duration::from_secs(5), || {
        let now = routers(nodes, 2);
        wait::that(now.len() == 1 && !before.contains(&now[0]), format!("{now:?}"))
    });
    wait::until("it answers", Duration::from_secs(5), || ask(nodes, 2, "web.example", "").map(drop));
    println!("  it answered again after {} ms", killed.elapsed().as_millis());
    for (count, warnings) in [traffic.stop(), others.stop()] {
        assert!(warnings.is_empty(), "{count} requests, {warnings:?}");
    }
}

fn restarted_daemon(nodes: &Nodes) {
    let web = nodes.service("web").replicas(3).flags("--label gantry.http.host=web.example").create();
    answers(nodes, "web.example");
    let before = routers(nodes, 3);
    let traffic = Traffic::start(asks(nodes, &[1, 2, 3, 2, 3], "web.example", ""), failed);
    nodes.kill_daemon(3);
    std::thread::sleep(Duration::from_millis(500));
    nodes.start_daemon(3);
    let (count, warnings) = traffic.stop();
    assert!(warnings.is_empty(), "{count} requests, {warnings:?}");
    assert_eq!(routers(nodes, 3), before, "the router lives on");
    nodes.docker(1).ok("service update --force --detach=false web");
    web.await_tasks(3);
    wait::until("the router knows the new tasks", WAIT_TIMEOUT, || {
        let seen = ask(nodes, 3, "web.example", "")?;
        let own = web.containers();
        wait::that(own.iter().any(|id| seen.contains(id.as_str())), seen)
    });
}

fn waits(nodes: &Nodes) {
    let web = nodes.service("late").replicas(1).flags("--label gantry.http.host=late.example").create();
    answers(nodes, "late.example");
    nodes.docker(1).ok("service scale late=0");
    web.await_tasks(0);
    let address = format!("{}:80", nodes.address(2));
    std::thread::scope(|scope| {
        let waiting =
            scope.spawn(|| request::get_within(Duration::from_secs(14), &address, "late.example", ""));
        nodes.docker(1).ok("service scale -d late=1");
        let answer = waiting.join().unwrap_or_else(|_| panic!("the client panicked"));
        assert!(answer.as_ref().is_ok_and(|text| text.contains("host=")), "{answer:?}");
    });
}

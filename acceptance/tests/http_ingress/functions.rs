//! Functions, which run one container per invocation.

use crate::http_ingress::told;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::Nodes;
use acceptance::request::{get_at, get_within, post_at};
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

pub const CASES: &[Case<Nodes>] = &[
    full("a function answers each call in a container of its own", own_container),
    case("a CGI program sees the request and decides about the answer", cgi),
    full("calls that fail, hang or are too many are answered", failures),
    full("a function's containers wait for calls, and calls survive its end", warm),
    full("functions are called while their daemon restarts", restarted_daemon),
];

/// Returns a node's HTTP ingress address as an owned string that other threads can use.
fn door(nodes: &Nodes, node: usize) -> String {
    format!("{}:80", nodes.address(node))
}

fn call(nodes: &Nodes, node: usize, host: &str, body: &str) -> Result<String, String> {
    post_at(&door(nodes, node), host, "", body)
}

/// Waits until every node returns the expected response from a function.
fn answers(nodes: &Nodes, host: &str, body: &str, expected: &str) {
    for node in 1..=3 {
        wait::until(&format!("node {node} answers for {host}"), WAIT_TIMEOUT, || {
            let answer = call(nodes, node, host, body)?;
            wait::that(answer == expected, answer)
        });
    }
}

fn own_container(nodes: &Nodes) {
    let _network = nodes.overlay("inner", "");
    let place = format!("--constraint node.hostname=={}", nodes.hostname(2));
    let labels = "--label gantry.function=stdio --label gantry.http.host=upper.example";
    // Each call sees only its own files.
    let script = "echo $(ls /tmp | wc -l); touch /tmp/x; tr a-z A-Z";
    let upper = nodes.service("upper").network("inner").flags(labels).flags(&place).runs_script(script);
    let _upper = upper.create();
    answers(nodes, "upper.example", "hello", "0\nHELLO");
    let begun = Instant::now();
    for _ in 0..20 {
        assert_eq!(call(nodes, 2, "upper.example", "again").as_deref(), Ok("0\nAGAIN"));
    }
    println!("  a call takes {} ms", begun.elapsed().as_millis() / 20);
    let _client = nodes.service("client").network("inner").create();
    let (node, client) = nodes.container_of("client");
    let answer = nodes.docker(node).ok_args(&["exec", &client, "/sample-server", "get", "http://upper/"]);
    assert_eq!(answer.trim(), "0", "it is called by its name");
    wait::until("the containers of calls are gone", WAIT_TIMEOUT, || {
        let left = nodes.docker(2).ok("ps -aq --filter label=gantry.function.host");
        wait::that(left.trim().is_empty(), left)
    });
}

fn cgi(nodes: &Nodes) {
    let script = r#"printf 'Content-Type: text/x-test\r\n'
        [ "$PATH_INFO" = /missing ] && printf 'Status: 404 Not Found\r\n'
        printf '\r\n%s %s %s %s ' "$REQUEST_METHOD" "$PATH_INFO" "$QUERY_STRING" "$HTTP_HOST"; cat"#;
    let labels = "--label gantry.function=cgi --label gantry.http.host=cgi.example";
    let _cgi = nodes.service("cgi").flags(labels).runs_script(script).create();
    answers(nodes, "cgi.example", "body", "POST /  cgi.example body");
    let address = format!("{}:80", nodes.address(3));
    assert_eq!(get_at(&address, "cgi.example", "a%20b?x=1").as_deref(), Ok("GET /a b x=1 cgi.example "));
    assert!(get_at(&address, "cgi.example", "missing").is_err_and(|reason| reason.contains("404")));
}

fn failures(nodes: &Nodes) {
    let script = "read what; echo said $what >&2; case $what in fail) exit 3;; hang) sleep 60;; flood) yes;; eat) exec busybox dd if=/dev/zero of=/dev/null bs=200M count=1;; esac; echo $what";
    let labels = "--label gantry.function=stdio --label gantry.http.host=odd.example";
    let limits = "--label gantry.function.timeout=3s --label gantry.function.at-once=1 --limit-memory 32m";
    let odd = nodes.service("odd").flags(labels).flags(limits).runs_script(script).create();
    answers(nodes, "odd.example", "fine\n", "fine\n");
    let doors = [door(nodes, 1), door(nodes, 2)];
    let reason = |body: &str| post_at(&doors[0], "odd.example", "", body).expect_err("it fails");
    assert!(reason("fail\n").contains("exit code 3"), "{}", reason("fail\n"));
    assert!(reason("eat\n").contains("exit code 137"), "{}", reason("eat\n"));
    std::thread::scope(|scope| {
        let hangs = scope.spawn(|| reason("hang\n"));
        std::thread::sleep(Duration::from_millis(1500));
        let waits = scope.spawn(|| post_at(&doors[1], "odd.example", "", "fine\n"));
        let hangs = hangs.join().unwrap_or_else(|_| panic!("the client panicked"));
        assert!(hangs.contains("504"), "{hangs}");
        let waits = waits.join().unwrap_or_else(|_| panic!("the client panicked"));
        assert_eq!(waits.as_deref(), Ok("fine\n"), "there was only one place");
    });
    // A client that does not read holds its concurrency slot until the invocation times out.
    let mut deaf = std::net::TcpStream::connect(&doors[0]).expect("it is taken");
    let request = "POST / HTTP/1.1\r\nHost: odd.example\r\nContent-Length: 6\r\n\r\nflood\n";
    std::io::Write::write_all(&mut deaf, request.as_bytes()).expect("it is sent");
    std::thread::sleep(Duration::from_millis(300));
    wait::until("others are answered", Duration::from_secs(8), || {
        post_at(&doors[1], "odd.example", "", "fine\n").map(drop)
    });
    drop(deaf);
    wait::until("the log has what the calls have complained about", WAIT_TIMEOUT, || {
        let log = nodes.docker(1).try_run(["service", "logs", "odd"]);
        wait::that(log.err.contains("said fail") || log.out.contains("said fail"), format!("{log:?}"))
    });
    drop(odd);
    let told = told(nodes, "gantry.function=perl");
    assert!(told.code != 0 && told.err.contains("expected stdio or cgi"), "{} {}", told.out, told.err);
}

fn warm(nodes: &Nodes) {
    let labels =
        "--label gantry.function=stdio --label gantry.http.host=warm.example --label gantry.function.warm=2";
    let script = "read what; sleep $what; echo $HOSTNAME$(cat /proc/sys/kernel/random/uuid)";
    let warm = nodes.service("warm").flags(labels).runs_script(script).create();
    wait::until("it answers", WAIT_TIMEOUT, || call(nodes, 1, "warm.example", "0\n").map(drop));
    let (node, _) = nodes.container_of("warm");
    wait::until("two containers wait", WAIT_TIMEOUT, || {
        let waiting = nodes.docker(node).ok("ps -q --filter label=gantry.function.host");
        wait::that(waiting.lines().count() == 2, waiting)
    });
    let begun = Instant::now();
    let answers: BTreeSet<String> =
        (0..2).filter_map(|_| call(nodes, node, "warm.example", "0\n").ok()).collect();
    println!("  a call of a warm container takes {} ms", begun.elapsed().as_millis() / 2);
    assert_eq!(answers.len(), 2);
    let other = door(nodes, 3);
    std::thread::scope(|scope| {
        let open = scope.spawn(|| post_at(&other, "warm.example", "", "2.017\n"));
        wait::until("the call runs", WAIT_TIMEOUT, || wait::that(wait::is_sleeping("2.017"), "it does not"));
        nodes.docker(1).ok("service update --detach=false --force warm");
        let answer = open.join().unwrap_or_else(|_| panic!("the client panicked"));
        assert!(answer.is_ok(), "{answer:?}");
    });
    warm.await_tasks(1);
}

fn restarted_daemon(nodes: &Nodes) {
    let labels = "--label gantry.function=stdio --label gantry.http.host=steady.example";
    let place = format!("--constraint node.hostname=={}", nodes.hostname(3));
    let _steady = nodes.service("steady").flags(labels).flags(&place).runs_script("cat; echo here").create();
    answers(nodes, "steady.example", "I am ", "I am here\n");
    let other = door(nodes, 2);
    nodes.kill_daemon(3);
    std::thread::scope(|scope| {
        // GET is safe to retry, so the request is resent if it was in flight to the killed daemon.
        let waits = scope.spawn(|| get_within(Duration::from_secs(14), &other, "steady.example", ""));
        nodes.start_daemon(3);
        let answer = waits.join().unwrap_or_else(|_| panic!("the client panicked"));
        assert_eq!(answer.as_deref(), Ok("here\n"));
    });
}

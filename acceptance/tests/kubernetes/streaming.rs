//! Exec, attach and port forwarding through the API server.

use acceptance::kubernetes::{Cluster, Node, Runtime, TIMEOUT, container, container_status, parse};
use acceptance::suite::{Case, full};
use acceptance::{terminal, wait};
use serde_json::{Value, json};

/// The tests in this module.
pub const CASES: &[Case<()>] = &[full("clients_exec_attach_copy_and_forward_ports", |()| {
    let cluster = Cluster::start(vec![Node::first(Runtime::Daemon)], &json!({}));
    // The server listens only on loopback, which nothing but port forwarding can reach.
    let server =
        container("main", "echo hello > /tmp/page; exec httpd -f -p 127.0.0.1:80 -h /tmp", &json!({}));
    cluster.run_pod("web", &json!({"containers": [server]}));
    cluster.first().sh("head -c 5000000 /dev/urandom > large");
    exec(&cluster);
    attach(&cluster);
    copy(&cluster);
    forward_ports(&cluster);
    websocket(&cluster);
    killed_client(&cluster);
    stalled_connection(&cluster);
})];

fn exec(cluster: &Cluster) {
    let (node, kubectl) = (cluster.first(), cluster.kubectl_line());
    let answer = node.try_sh(&format!("{kubectl} exec web -- sh -c 'echo out; echo err >&2; exit 7'"));
    assert_eq!((answer.code, answer.out.as_str()), (7, "out\n"), "{}", answer.err);
    assert_eq!(answer.err, "err\ncommand terminated with exit code 7\n");
    assert_eq!(node.sh(&format!("printf abc | {kubectl} exec -i web -- wc -c")), "3");
    node.sh(&format!("{kubectl} exec -i web -- cat < large > echoed; cmp large echoed"));
    node.sh(&format!("{kubectl} exec web -- seq 1000000 > numbers; seq 1000000 | cmp - numbers"));
    let missing = node.try_sh(&format!("{kubectl} exec web -- nosuch"));
    assert!(missing.code != 0 && missing.err.contains("nosuch"), "{missing:?}");

    // The size arrives on its own stream, possibly after the first input.
    let input = b"until [ \"$(stty size)\" = '33 101' ]; do sleep 0.1; done; tty; exit 12\n";
    let (code, screen) = terminal::typed(&cluster.kubectl(&["exec", "-it", "web", "--", "sh"]), input);
    assert!(code == 12 && screen.contains("/dev/pts/0"), "{code} {screen}");
}

fn attach(cluster: &Cluster) {
    let script = "while read line; do echo got $line; done; echo end >&2; exit 3";
    let reader = container("main", script, &json!({"stdin": true, "stdinOnce": true}));
    cluster.run_pod("reader", &json!({"containers": [reader]}));
    let answer = cluster.first().try_sh(&format!("seq 2 | {} attach -qi reader", cluster.kubectl_line()));
    assert_eq!((answer.out.as_str(), answer.err.as_str()), ("got 1\ngot 2\n", "end\n"));
    let status = cluster.pod_when("reader", "has failed", |status| status["phase"] == "Failed");
    assert_eq!(container_status(&status, "main")["state"]["terminated"]["exitCode"], 3);

    let script = "read line; echo got $line on $(tty)";
    cluster.run_pod(
        "screen",
        &json!({"containers": [container("main", script, &json!({"stdin": true, "tty": true}))]}),
    );
    let (code, screen) = terminal::typed_at(&cluster.kubectl(&["attach", "-it", "screen"]), "", b"keys\n");
    assert!(code == 0 && screen.contains("got keys on /dev/pts/0"), "{code} {screen}");
}

fn copy(cluster: &Cluster) {
    cluster.ok("cp large web:/tmp/large");
    cluster.ok("cp web:/tmp/large copied");
    cluster.first().sh("cmp large copied");
}

fn forward_ports(cluster: &Cluster) {
    let node = cluster.first();
    node.start("forward", &format!("{} port-forward web 8080:80 8081:81", cluster.kubectl_line()));
    let page = wait::until("the port is forwarded", TIMEOUT, || node.curl(&["http://127.0.0.1:8080/page"]));
    assert_eq!(page, "hello\n");
    node.sh("curl -sSf --parallel -o 'download#1' 'http://127.0.0.1:8080/large?[1-4]'
             for number in 1 2 3 4; do cmp large download$number; done");
    node.curl(&["http://127.0.0.1:8081/"]).expect_err("nothing listens on this port");
    wait::until("kubectl reports the cause", TIMEOUT, || {
        let log = node.read("forward.log");
        wait::that(log.to_lowercase().contains("connection refused"), log)
    });
}

/// The process of a killed client sees the end of its input, and does not block on its output.
fn killed_client(cluster: &Cluster) {
    let node = cluster.first();
    let script = "echo ready; cat; head -c 20000000 /dev/zero && touch /tmp/finished";
    // A FIFO that is also open for writing never ends.
    node.sh("mkfifo endless");
    node.start("killed", &format!("{} exec -i web -- sh -c '{script}' <> endless", cluster.kubectl_line()));
    wait::until("the process runs", TIMEOUT, || {
        let log = node.try_sh("cat killed.log").out;
        wait::that(log.contains("ready"), log)
    });
    node.kill("killed");
    cluster.exec("web", "until [ -e /tmp/finished ]; do sleep 0.1; done");
}

/// A connection that the pod does not read is closed, so that the session's other connections continue.
fn stalled_connection(cluster: &Cluster) {
    let node = cluster.first();
    let stopped_server = "httpd -f -p 127.0.0.1:82 -h /tmp > /dev/null 2>&1 &
        until wget -qO- http://127.0.0.1:82/page; do sleep 0.1; done; kill -STOP $!";
    cluster.exec("web", stopped_server);
    node.start("stalled", &format!("{} port-forward web 8090:80 8092:82", cluster.kubectl_line()));
    let page = || node.curl(&["http://127.0.0.1:8090/page"]);
    wait::until("the port is forwarded", TIMEOUT, page);
    let upload = "import socket; socket.create_connection(('127.0.0.1', 8092), 100).sendall(bytes(1 << 28))";
    let answer = node.try_sh(&format!("python3 -c \"{upload}\""));
    assert!(answer.err.contains("ConnectionReset") || answer.err.contains("BrokenPipe"), "{answer:?}");
    assert_eq!(page().as_deref(), Ok("hello\n"));
}

fn websocket(cluster: &Cluster) {
    let channels = |path: &str, text: &str| -> Value {
        let mut python = cluster.first().command("python3");
        python.args([
            "-c",
            include_str!("websocket.py"),
            &format!("/api/v1/namespaces/default/pods/web/{path}"),
            text,
        ]);
        parse(&wait::stdout(&mut python)).expect("the client prints JSON")
    };
    let command = "command=sh&command=-c&command=head+-1%3Becho+err+%3E%262%3Bexit+5";
    let exec = channels(&format!("exec?stdin=true&stdout=true&stderr=true&{command}"), "line\n");
    assert_eq!((&exec["1"], &exec["2"]), (&json!("line\n"), &json!("err\n")), "{exec}");
    let status = parse(exec["3"].as_str().unwrap_or_default()).expect("channel 3 has the status");
    assert_eq!(status["details"]["causes"], json!([{"reason": "ExitCode", "message": "5"}]), "{status}");

    // Each channel starts with the port as a little-endian number, and 80 is "P".
    let forwarded = channels("portforward?ports=80", "GET /page HTTP/1.0\r\n\r\n");
    let data = forwarded["0"].as_str().unwrap_or_default();
    assert!(data.starts_with("P\0HTTP/1.") && data.ends_with("\r\n\r\nhello\n"), "{forwarded}");
    assert_eq!(forwarded["1"], "P\0");
}

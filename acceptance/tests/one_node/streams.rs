//! Output streaming: slow readers, clients that do not upgrade, WebSockets and removed containers.

use acceptance::http;
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<Nodes>] = &[
    full("a_client_that_pauses_gets_everything", a_client_that_pauses_gets_everything),
    full("output_reaches_clients_that_do_not_upgrade", output_reaches_clients_that_do_not_upgrade),
    full("frames_follow_the_start_of_an_exec", frames_follow_the_start_of_an_exec),
    case("a_websocket_is_a_containers_terminal", a_websocket_is_a_containers_terminal),
    full("clients_that_never_read_leave_no_memory_behind", clients_that_never_read_leave_no_memory_behind),
    full("a_wait_may_come_after_the_removal", a_wait_may_come_after_the_removal),
    full("a_wait_answers_after_the_output", a_wait_answers_after_the_output),
];

/// The pause exceeds any plausible slow-reader timeout, and the output exceeds any buffer.
fn a_client_that_pauses_gets_everything(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("run -d --name dump {IMAGE} sleep 300"));
    let mut readers = [
        docker.spawn("exec dump seq 5000000"),
        docker.spawn(&format!("run --rm --log-driver none {IMAGE} seq 5000000")),
    ];
    std::thread::sleep(Duration::from_secs(6));
    for reader in &mut readers {
        let out = reader.stdout.take().unwrap_or_else(|| panic!("no stdout"));
        let lines = BufReader::with_capacity(1 << 20, out).split(b'\n').map_while(Result::ok).count();
        assert_eq!(lines, 5_000_000);
        assert!(reader.wait().is_ok_and(|status| status.success()));
    }
    docker.ok("rm -f dump");
}

/// Sends a raw request and returns everything received on the connection, including response headers.
fn raw(socket: &Path, request: &str) -> Vec<u8> {
    let mut stream = UnixStream::connect(socket).unwrap_or_else(|e| panic!("connect: {e}"));
    let limit = stream.set_read_timeout(Some(Duration::from_secs(20)));
    limit.and_then(|()| stream.write_all(request.as_bytes())).unwrap_or_else(|e| panic!("send: {e}"));
    let mut all = Vec::new();
    stream.read_to_end(&mut all).unwrap_or_else(|e| panic!("read: {e}"));
    all
}

fn post(path: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "POST {path} HTTP/1.1\r\nHost: d\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
    )
}

fn exec(socket: &Path, container: &str, body: &str) -> String {
    let made = http::request(socket, "POST", &format!("/v1.51/containers/{container}/exec"), body);
    made.json()["Id"].as_str().unwrap_or_else(|| panic!("{made:?}")).to_owned()
}

/// dockerode stops reading output once `wait` returns. The test repeats to expose a race in the ordering.
fn a_wait_answers_after_the_output(nodes: &Nodes) {
    let docker = nodes.docker(1);
    for _ in 0..20 {
        let id = docker.ok(&format!("create --network none {IMAGE} echo last"));
        let path = |end: &str| format!("/v1.51/containers/{id}/{end}");
        let mut client = UnixStream::connect(docker.socket()).expect("a connection");
        client.write_all(post(&path("attach?stream=1&stdout=1"), "").as_bytes()).expect("a request");
        let mut head = BufReader::new(&client).lines().map_while(Result::ok);
        assert!(head.any(|line| line.is_empty()), "no attachment");
        for operation in ["start", "wait"] {
            assert!(http::request(docker.socket(), "POST", &path(operation), "").status < 300, "{operation}");
        }
        let mut output = Vec::new();
        let ended = client.set_nonblocking(true).and_then(|()| client.read_to_end(&mut output));
        assert!(
            ended.is_ok() && output.ends_with(b"last\n"),
            "{ended:?}: {}",
            String::from_utf8_lossy(&output)
        );
    }
}

fn output_reaches_clients_that_do_not_upgrade(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok_args(&["run", "-d", "--name", "plain", IMAGE, "sh", "-c", "echo logged; exec sleep 300"]);
    let id = exec(docker.socket(), "plain", r#"{"AttachStdout":true,"Cmd":["echo","hello"]}"#);
    let answer = raw(docker.socket(), &post(&format!("/v1.51/exec/{id}/start"), "{}"));
    let text = String::from_utf8_lossy(&answer).to_lowercase();
    assert!(text.starts_with("http/1.1 200") && !text.contains("content-length"), "{text}");
    assert!(answer.ends_with(b"\r\n\r\n\x01\0\0\0\0\0\0\x06hello\n"), "{text}");
    // An exec can start only once, but Compose starts it twice. As with Docker, attached clients get the
    // error in the output stream.
    let text = raw(docker.socket(), &post(&format!("/v1.51/exec/{id}/start"), "{}"));
    let text = String::from_utf8_lossy(&text).to_lowercase();
    assert!(text.starts_with("http/1.1 200") && text.contains("has already run"), "{text}");
    // Detached clients get a regular error response.
    let text = raw(docker.socket(), &post(&format!("/v1.51/exec/{id}/start"), r#"{"Detach":true}"#));
    let text = String::from_utf8_lossy(&text).to_lowercase();
    assert!(text.starts_with("http/1.1 409") && text.contains("has already run"), "{text}");
    assert_eq!(text.matches("content-length").count(), 1, "{text}");
    let path = "/v1.51/containers/plain/attach?logs=1&stdout=1";
    let answer = raw(docker.socket(), &post(path, ""));
    assert!(answer.ends_with(b"\x01\0\0\0\0\0\0\x07logged\n"), "{}", String::from_utf8_lossy(&answer));
    // The exec starts on a connection that has already served another request.
    let id = exec(docker.socket(), "plain", r#"{"AttachStdout":true,"Cmd":["echo","again"]}"#);
    let start =
        post(&format!("/v1.51/exec/{id}/start"), "{}").replace("Host: d", "Host: d\r\nConnection: close");
    let both = format!("GET /_ping HTTP/1.1\r\nHost: d\r\n\r\n{start}");
    let answer = raw(docker.socket(), &both);
    assert!(String::from_utf8_lossy(&answer).contains("again\n"), "{}", String::from_utf8_lossy(&answer));
    docker.ok("rm -f plain");
}

fn frames_follow_the_start_of_an_exec(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("run -d --name framed {IMAGE} sleep 300"));
    for (has, wants, end) in
        [(true, false, &b"\r\n\r\n\x01\0\0\0\0\0\0\x04hi\r\n"[..]), (false, true, b"\r\n\r\nhi\n")]
    {
        let body = format!(r#"{{"AttachStdout":true,"Tty":{has},"Cmd":["echo","hi"]}}"#);
        let id = exec(docker.socket(), "framed", &body);
        let start = post(&format!("/v1.51/exec/{id}/start"), &format!(r#"{{"Tty":{wants}}}"#));
        let answer = raw(docker.socket(), &start);
        assert!(answer.ends_with(end), "{:?}", String::from_utf8_lossy(&answer));
    }
    docker.ok("rm -f framed");
}

fn a_websocket_is_a_containers_terminal(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok_args(&["run", "-di", "--name", "page", IMAGE, "sh", "-c", "read x; echo got $x; exit 4"]);
    let path = "/v1.51/containers/page/attach/ws?stream=1&stdin=1&stdout=1&stderr=1";
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: d\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    );
    let mut stream = UnixStream::connect(docker.socket()).unwrap_or_else(|e| panic!("connect: {e}"));
    let limit = stream.set_read_timeout(Some(Duration::from_secs(20)));
    // A text frame, masked with zeros.
    let input = b"\x81\x83\0\0\0\0hi\n";
    limit
        .and_then(|()| stream.write_all(request.as_bytes()))
        .and_then(|()| stream.write_all(input))
        .unwrap_or_else(|e| panic!("send: {e}"));
    let mut all = Vec::new();
    stream.read_to_end(&mut all).unwrap_or_else(|e| panic!("read: {e}"));
    let text = String::from_utf8_lossy(&all).into_owned();
    assert!(text.starts_with("HTTP/1.1 101") && text.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="), "{text}");
    assert!(all.ends_with(b"\r\n\r\n\x82\x07got hi\n\x88\x02\x03\xe8"), "{text:?}");
    assert_eq!(docker.inspect("page")["State"]["ExitCode"], 4);
    docker.ok("rm page");
}

fn clients_that_never_read_leave_no_memory_behind(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("run -d --name flood --log-driver none {IMAGE} sh -c yes"));
    let idle = UnixStream::connect(docker.socket()).unwrap_or_else(|e| panic!("connect: {e}"));
    let before = memory_of(&idle);
    let attach = post("/v1.51/containers/flood/attach?stream=1&stdout=1", "");
    let clients: Vec<UnixStream> = (0..40)
        .map(|_| {
            let mut stream = UnixStream::connect(docker.socket()).unwrap_or_else(|e| panic!("connect: {e}"));
            stream.write_all(attach.as_bytes()).unwrap_or_else(|e| panic!("send: {e}"));
            stream
        })
        .collect();
    // Response headers show that a session is attached. The process then fills all connections at once.
    for mut client in &clients {
        client.read_exact(&mut [0; 4096]).unwrap_or_else(|e| panic!("read: {e}"));
    }
    let used = memory_of(&clients[0]);
    drop(clients);
    docker.ok("rm -f flood");
    wait::until("the memory is given back", Duration::from_secs(30), || {
        let stream = UnixStream::connect(docker.socket()).map_err(|e| e.to_string())?;
        let kept = memory_of(&stream);
        wait::that(
            kept < before + (10 << 10),
            format!("{before} KiB before, {used} with clients, {kept} now"),
        )
    });
}

/// Returns the peer process's resident memory in KiB.
fn memory_of(connection: &UnixStream) -> u64 {
    let peer =
        rustix::net::sockopt::socket_peercred(connection).unwrap_or_else(|e| panic!("the daemon's id: {e}"));
    let status = std::fs::read_to_string(format!("/proc/{}/status", peer.pid.as_raw_nonzero()));
    let status = status.unwrap_or_else(|e| panic!("the daemon's status: {e}"));
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or_default();
    line.trim_end_matches("kB").trim().parse().unwrap_or_else(|e| panic!("{line:?}: {e}"))
}

fn a_wait_may_come_after_the_removal(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok_args(&["run", "--rm", "--name", "brief", IMAGE, "true"]);
    assert_eq!(docker.ok("wait brief"), "0");
    let id = docker.ok_args(&["run", "--rm", "-d", IMAGE, "sh", "-c", "exit 6"]);
    assert_eq!(docker.ok(&format!("wait {id}")), "6");
}

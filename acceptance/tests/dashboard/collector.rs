//! Receivers for logs, traces and alerts: fakes that listen on the nodes, and the real OpenTelemetry
//! receiver.

use super::Fixture;
use acceptance::{fixtures, wait};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The endpoint to which nodes export logs and traces.
const COLLECTOR: &str = "127.0.0.1:4318";

/// A container's logs and the trace of its create request are exported.
pub fn telemetry(bench: &Fixture) {
    let listeners = listen(bench, &[1]);
    let program = "echo spoken; sleep 600";
    bench.nodes.docker(1).ok_args(&["run", "-d", "--name", "speaker", "sample:1", "sh", "-c", program]);
    // Log and trace exports are interleaved, and any backlog arrives as a batch.
    let mut missing = vec![
        ("POST /v1/traces ", "\"POST /containers/create\""),
        ("POST /v1/logs ", "\"spoken\""),
        ("POST /v1/logs ", "\"speaker\""),
    ];
    wait::until("what a collector wants to know", WAIT_TIMEOUT, || {
        while let Some(text) = next(&listeners)? {
            missing.retain(|(beginning, words)| !(text.starts_with(beginning) && text.contains(words)));
        }
        wait::that(missing.is_empty(), format!("{missing:?}"))
    });
}

/// A request's trace ID propagates to the resulting work on every node, and spans contain no secrets.
pub fn traces(bench: &Fixture) {
    let (listeners, receiver) = (listen(bench, &[1, 2, 3]), Receiver::start(bench));
    let docker = bench.nodes.docker(1);
    // `up` may have copied the image there, but not its tag.
    bench.nodes.import_quick_to_stop(2);
    let place = format!("--constraint node.hostname=={}", bench.nodes.hostname(2));
    docker.ok(&format!(
        "service create -q --no-resolve-image --name traced --env PASSWORD=hunter2 {place} sample:1"
    ));
    docker.ok("service update --quiet --env-add COLOUR=red traced");
    let pairs = [
        ("POST /services/create", "prepare task traced.1"),
        ("POST /services/create", "start task traced.1"),
        ("POST /services/{id}/update", "prepare task traced.1"),
        ("POST /services/{id}/update", "update service traced"),
    ];
    let mut spans: Vec<Value> = Vec::new();
    wait::until("the spans of a service", WAIT_TIMEOUT, || {
        while let Some(text) = next(&listeners)? {
            assert!(!text.contains("hunter2"), "{text}");
            receiver.takes(&text);
            spans.extend(spans_of(&text));
        }
        let traces = |name: &str| -> BTreeSet<&str> {
            let named = spans.iter().filter(|span| span["name"] == name);
            named.filter_map(|span| span["traceId"].as_str()).collect()
        };
        let is_joined = |(cause, effect): &&(&str, &str)| !traces(cause).is_disjoint(&traces(effect));
        let missing: Vec<_> = pairs.iter().filter(|pair| !is_joined(pair)).collect();
        wait::that(missing.is_empty(), format!("not in one trace: {missing:?}"))
    });
}

fn spans_of(message: &str) -> Vec<Value> {
    let body = message.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    let document: Value = serde_json::from_str(body).expect("JSON");
    let resources = document["resourceSpans"].as_array().cloned().unwrap_or_default();
    resources
        .iter()
        .flat_map(|one| one["scopeSpans"][0]["spans"].as_array().cloned().unwrap_or_default())
        .collect()
}

/// The OpenTelemetry receiver, embedded in a terminal UI that runs on the first node.
struct Receiver<'a> {
    bench: &'a Fixture,
    terminal: Child,
    /// Path of the receiver's PID file.
    id: PathBuf,
}

impl Receiver<'_> {
    const ADDRESS: &'static str = "127.0.0.1:4319";

    fn start(bench: &Fixture) -> Receiver<'_> {
        let name = "otel-tui";
        let dir = fixtures::conda(&["otel-tui=0.7.1"]);
        let program = dir.join("bin").join(name);
        let id = bench.nodes.path("receiver.pid");
        let line = format!(
            "echo $$ > {}; stty rows 33 cols 101; exec {} --host 127.0.0.1 --http 4319 --grpc 4320",
            id.display(),
            program.display()
        );
        let mut terminal = Command::new("script");
        terminal
            .args(["--quiet", "--command", &line, "/dev/null"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null());
        let receiver = Receiver { bench, terminal: bench.nodes.spawn_on(1, terminal), id };
        wait::until("the receiver listens", WAIT_TIMEOUT, || {
            bench.nodes.connect_on(1, Self::ADDRESS).map(drop).map_err(|error| error.to_string())
        });
        receiver
    }

    /// Sends a message and asserts that the receiver accepts it.
    fn takes(&self, message: &str) {
        let mut stream = self.bench.nodes.connect_on(1, Self::ADDRESS).expect("reach the receiver");
        stream.write_all(message.as_bytes()).expect("send a message");
        let answer = whole(&mut stream).expect("read the answer");
        assert!(
            answer.starts_with("HTTP/1.1 200") && answer.ends_with("{\"partialSuccess\":{}}"),
            "{answer}"
        );
    }
}

impl Drop for Receiver<'_> {
    fn drop(&mut self) {
        // The process would survive the loss of its terminal.
        if let Ok(id) = std::fs::read_to_string(&self.id) {
            let _ended = Command::new("kill").args(["-KILL", id.trim()]).status();
        }
        let _ended = self.terminal.kill();
        let _status = self.terminal.wait();
    }
}

fn listen(bench: &Fixture, nodes: &[usize]) -> Vec<TcpListener> {
    let listeners = nodes.iter().map(|number| bench.nodes.listen_on(*number, COLLECTOR));
    listeners.inspect(|listener| listener.set_nonblocking(true).expect("don't block")).collect()
}

/// Returns the next request, or `None` if no connection is pending.
pub fn next(listeners: &[TcpListener]) -> Result<Option<String>, String> {
    let Some((mut stream, _)) = listeners.iter().find_map(|listener| listener.accept().ok()) else {
        return Ok(None);
    };
    let mut read = || {
        stream.set_nonblocking(false)?;
        let text = whole(&mut stream)?;
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")?;
        Ok::<_, std::io::Error>(text)
    };
    read().map(Some).map_err(|error| error.to_string())
}

/// Reads a complete HTTP message. The body can be large if the exporter had a backlog.
fn whole(stream: &mut TcpStream) -> std::io::Result<String> {
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    let mut stream = BufReader::new(stream);
    let (mut head, mut length) = (String::new(), 0);
    while !head.ends_with("\r\n\r\n") {
        let begin = head.len();
        if stream.read_line(&mut head)? == 0 {
            return Ok(head);
        }
        if let Some(number) = head[begin..].to_ascii_lowercase().strip_prefix("content-length:") {
            length = number.trim().parse().map_err(std::io::Error::other)?;
        }
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body)?;
    Ok(head + &String::from_utf8_lossy(&body))
}

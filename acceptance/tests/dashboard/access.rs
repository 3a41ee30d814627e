//! Raw HTTP tests of the dashboard: requests that must be rejected, and client disconnects.

use super::{Dashboard, Fixture};
use acceptance::http::request;
use acceptance::wait;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Sends a request without reading the response.
fn begin(port: &str, head: &str, body: &str) -> TcpStream {
    let mut stream = TcpStream::connect(format!("127.0.0.1:{port}")).expect("reach the panel");
    let length = body.len();
    let request = format!(
        "{head}\r\nContent-Type: application/json\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).expect("send a request");
    stream
}

/// Sends a request and returns the status code and the raw response.
fn send(port: &str, head: &str, body: &str) -> (u16, String) {
    let mut stream = begin(port, head, body);
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("read the answer");
    let status = answer.split(' ').nth(1).and_then(|word| word.parse().ok());
    (status.unwrap_or_default(), answer)
}

/// Extracts the session token from a login response.
fn session(answer: &str) -> &str {
    let rest = answer.split("\"Session\":\"").nth(1);
    rest.and_then(|rest| rest.split('"').next()).expect("a session")
}

/// A session opened with the dashboard's login link.
pub struct Visitor {
    port: String,
    headers: String,
}

impl Visitor {
    pub fn enter(dashboard: &Dashboard) -> Visitor {
        let (start, token) = dashboard.address.split_once("/#token=").expect("a link");
        let port = start.rsplit(':').next().expect("a port");
        let host = format!("Host: localhost:{port}");
        let (_, answer) =
            send(port, &format!("POST /session HTTP/1.1\r\n{host}"), &format!("{{\"Token\":\"{token}\"}}"));
        Visitor {
            port: port.to_owned(),
            headers: format!("{host}\r\nAuthorization: Bearer {}", session(&answer)),
        }
    }

    /// Returns the name of the node that serves the request, or `None` on failure.
    pub fn node(&self) -> Option<String> {
        let mut answer = String::new();
        let head = format!("GET /api/here/info HTTP/1.0\r\n{}", self.headers);
        begin(&self.port, &head, "").read_to_string(&mut answer).ok()?;
        let info: serde_json::Value = serde_json::from_str(answer.split_once("\r\n\r\n")?.1).expect("JSON");
        Some(info["Name"].as_str().expect("a name").to_owned())
    }
}

/// A deployment completes even if the browser disconnects.
pub fn deserted(bench: &Fixture) {
    let dashboard = Dashboard::open(&bench.nodes, "");
    let Visitor { port, headers } = Visitor::enter(&dashboard);
    let file = "services:\n  db: {image: 'sample:1'}\n  web: {image: 'sample:1', depends_on: [db]}\n";
    let order = serde_json::json!({"Name": "blog", "Act": "up", "File": {"Text": file}}).to_string();
    let head = format!("POST /deploy HTTP/1.1\r\n{headers}");
    let mut stream = begin(&port, &head, &order);
    // The first response bytes show that the deployment has started.
    stream.read_exact(&mut [0; 64]).expect("read the beginning of the answer");
    drop(stream);
    wait::until("the release", Duration::from_secs(60), || {
        let answer = bench.nodes.cli(1).try_run(["releases", "-p", "blog", "--format", "{{.State}}"]);
        wait::that(answer.out.trim() == "current", answer.out + &answer.err)
    });
}

/// Returns the paths of the live state, log and terminal streams.
fn streams(bench: &Fixture) -> [String; 3] {
    let docker = bench.nodes.docker(1);
    docker.ok("run -d --name heard sample:1");
    let exec = r#"{"Cmd": ["sh"], "Tty": true, "AttachStdin": true, "AttachStdout": true}"#;
    let exec = request(docker.socket(), "POST", "/containers/heard/exec", exec).json();
    [
        "/live".to_owned(),
        "/follow/here/containers/heard/logs?stdout=1&follow=1".to_owned(),
        format!("/api/here/gantry/exec/{}/terminal?h=24&w=80", exec["Id"].as_str().expect("an exec")),
    ]
}

/// Remote access to the dashboard requires TLS.
fn needs_tls(bench: &Fixture) {
    let settings = bench.nodes.path("empty.json");
    std::fs::write(&settings, "{}").expect("write the settings");
    let check = |address| {
        format!("daemon --validate --config-file {} --dashboard-listen {address}", settings.display())
    };
    bench.nodes.cli(1).ok(&check("127.0.0.1:9321"));
    let refusal = bench.nodes.cli(1).fails(&check("0.0.0.0:9321")).err;
    assert!(refusal.contains("the dashboard needs --dashboard-tls-cert"), "{refusal}");
}

pub fn refused(bench: &Fixture) {
    needs_tls(bench);
    let dashboard = Dashboard::open(&bench.nodes, "");
    let (start, token) = dashboard.address.split_once("/#token=").expect("a link");
    let port = start.rsplit(':').next().expect("a port");
    let host = format!("Host: localhost:{port}");
    let status = |head: &str, body: &str| send(port, head, body).0;
    for path in ["/live", "/api/here/containers/json", "/api/node2/info"] {
        assert_eq!(status(&format!("GET {path} HTTP/1.1\r\n{host}"), ""), 401, "{path}");
    }
    for path in ["/deploy", "/api/here/swarm/leave"] {
        assert_eq!(status(&format!("POST {path} HTTP/1.1\r\n{host}"), ""), 401, "{path}");
    }
    let key = format!("{{\"Token\":\"{token}\"}}");
    let enter = format!("POST /session HTTP/1.1\r\n{host}");
    let evil = [
        format!("{enter}\r\nOrigin: http://evil.example"),
        format!("{enter}\r\nSec-Fetch-Site: cross-site"),
        "POST /session HTTP/1.1\r\nHost: evil.example".to_owned(),
    ];
    for head in &evil {
        assert_eq!(status(head, &key), 403, "{head}");
    }
    assert_eq!(status(&enter, "{\"Token\":\"link.99999999999.x.y\"}"), 403);
    let (code, answer) = send(port, &enter, &key);
    assert_eq!(code, 200, "{answer}");
    assert_eq!(status(&enter, &key), 403, "a link is good once");
    let own = format!("{host}\r\nAuthorization: Bearer {}", session(&answer));
    // Cookies would leak to servers on other ports of the same host.
    assert!(!answer.to_ascii_lowercase().contains("set-cookie"), "{answer}");
    let info = format!("GET /api/here/info HTTP/1.1\r\n{own}");
    assert_eq!(status(&info, ""), 200);
    assert_eq!(status(&format!("{info}\r\nOrigin: http://evil.example"), ""), 403);
    for closed in ["swarm/unlockkey", "v1.44/swarm/%75nlockkey", "gantry/dashboard/link"] {
        assert_eq!(status(&format!("GET /api/here/{closed} HTTP/1.1\r\n{own}"), ""), 403, "{closed}");
    }
    let socket = "Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==";
    for path in streams(bench) {
        let open = |headers: &str| {
            let mut line = [0; 12];
            let mut stream = begin(port, &format!("GET {path} HTTP/1.1\r\n{headers}\r\n{socket}"), "");
            stream.read_exact(&mut line).expect("read the answer");
            String::from_utf8_lossy(&line[9..]).into_owned()
        };
        assert_eq!(open(&host), "401", "{path}");
        assert_eq!(
            open(&format!("{host}\r\nSec-WebSocket-Protocol: gantry, session.9999999999.x.y.z")),
            "401",
            "{path}"
        );
        assert_eq!(open(&format!("{own}\r\nOrigin: http://evil.example")), "403", "{path}");
        assert_eq!(open(&format!("{own}\r\nOrigin: http://localhost:{port}")), "101", "{path}");
    }
    assert_eq!(status(&format!("DELETE /session HTTP/1.1\r\n{own}"), ""), 204);
    assert_eq!(status(&info, ""), 401, "a session that was ended is over");
    let guess = "{\"User\":\"admin\",\"Password\":\"x\"}";
    let answers: Vec<u16> = (0..8).map(|_| status(&enter, guess)).collect();
    assert!(answers.starts_with(&[403]) && answers.ends_with(&[429]), "{answers:?}");
}

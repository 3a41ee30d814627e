//! Runs commands against a scripted daemon and checks their requests, request order and exit status.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Arc, Mutex};

/// A canned response.
#[derive(Clone)]
enum Answer {
    /// An HTTP status and body.
    Plain(u16, &'static str),
    /// A connection upgrade followed by these bytes.
    Upgrade(Vec<u8>),
    /// A complete response.
    Raw(&'static str),
}

/// A mock daemon that serves canned responses and records requests.
struct ScriptedDaemon {
    socket: PathBuf,
    asked: Arc<Mutex<Vec<String>>>,
    _dir: tempfile::TempDir,
}

impl ScriptedDaemon {
    /// Starts a daemon that matches on method and path, ignoring the version and query.
    fn start(answers: &[(&'static str, Answer)]) -> ScriptedDaemon {
        let dir = tempfile::tempdir().expect("temporary folder");
        let socket = dir.path().join("d.sock");
        let listener = UnixListener::bind(&socket).expect("socket");
        let asked = Arc::new(Mutex::new(Vec::new()));
        let table: HashMap<&'static str, Answer> = answers.iter().cloned().collect();
        let log = asked.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let (Ok(stream), table, log) = (stream, table.clone(), log.clone()) else { return };
                std::thread::spawn(move || serve(stream, &table, &log));
            }
        });
        ScriptedDaemon { socket, asked, _dir: dir }
    }

    fn run(&self, words: &[&str]) -> ExitCode {
        let host = format!("unix://{}", self.socket.display());
        let config = self._dir.path().display().to_string();
        let all = ["gantry", "--config", &config, "-H", &host];
        gantry_cli::main(all.iter().chain(words).map(|word| (*word).into()))
    }

    fn asked(&self) -> Vec<String> {
        self.asked.lock().expect("lock").clone()
    }
}

fn serve(mut stream: UnixStream, table: &HashMap<&'static str, Answer>, log: &Mutex<Vec<String>>) {
    let mut head = Vec::new();
    let mut byte = [0];
    while !head.ends_with(b"\r\n\r\n") {
        if stream.read(&mut byte).unwrap_or(0) == 0 {
            return;
        }
        head.push(byte[0]);
    }
    let text = String::from_utf8_lossy(&head).into_owned();
    let length =
        text.lines().find_map(|line| line.to_lowercase().strip_prefix("content-length:").map(str::to_owned));
    let mut body = vec![0; length.and_then(|n| n.trim().parse().ok()).unwrap_or(0)];
    if stream.read_exact(&mut body).is_err() {
        return;
    }
    let mut words = text.split(' ');
    let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let target = target.strip_prefix("/v1.51").unwrap_or(target);
    let path = target.split('?').next().unwrap_or_default();
    log.lock()
        .expect("lock")
        .push(format!("{method} {target} {}", String::from_utf8_lossy(&body)).trim().to_owned());
    let reply = match table.get(format!("{method} {path}").as_str()) {
        Some(Answer::Upgrade(bytes)) => {
            let head = "HTTP/1.1 101 UPGRADED\r\nContent-Type: application/vnd.docker.multiplexed-stream\r\n\
                        Connection: Upgrade\r\nUpgrade: tcp\r\n\r\n";
            [head.as_bytes(), bytes].concat()
        }
        Some(Answer::Plain(status, body)) => plain(*status, body),
        Some(Answer::Raw(response)) => response.as_bytes().to_vec(),
        None if path == "/_ping" => plain(200, "OK"),
        None => plain(404, r#"{"message":"No such container: x"}"#),
    };
    let _ = stream.write_all(&reply);
}

fn plain(status: u16, body: &str) -> Vec<u8> {
    format!(
        "HTTP/1.1 {status} X\r\nApi-Version: 1.51\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
    .into_bytes()
}

const CREATED: Answer = Answer::Plain(201, r#"{"Id":"abc","Warnings":[]}"#);

#[test]
fn run_attaches_and_waits_before_it_starts_and_exits_as_the_container() {
    let daemon = ScriptedDaemon::start(&[
        ("POST /containers/create", CREATED),
        ("POST /containers/abc/attach", Answer::Upgrade(b"\x01\0\0\0\0\0\0\x03hi\n".to_vec())),
        ("POST /containers/abc/wait", Answer::Plain(200, r#"{"StatusCode":7}"#)),
        ("POST /containers/abc/start", Answer::Plain(204, "")),
    ]);
    assert_eq!(daemon.run(&["run", "--rm", "img", "sh", "-c", "exit 7"]), ExitCode::from(7));
    let asked = daemon.asked();
    let place = |what: &str| asked.iter().position(|line| line.contains(what)).expect(what);
    assert!(
        place("/attach?") < place("/start") && place("/wait?condition=removed") < place("/start"),
        "{asked:?}"
    );
    assert!(asked[place("/containers/create")].contains(r#""Cmd":["sh","-c","exit 7"]"#), "{asked:?}");
}

#[test]
fn a_command_that_is_missing_exits_with_127() {
    let daemon = ScriptedDaemon::start(&[
        ("POST /containers/create", CREATED),
        ("POST /containers/abc/attach", Answer::Upgrade(Vec::new())),
        ("POST /containers/abc/wait", Answer::Plain(200, r#"{"StatusCode":127}"#)),
        (
            "POST /containers/abc/start",
            Answer::Plain(
                400,
                r#"{"message":"exec /nope: no such file or directory","kind":"program-not-found"}"#,
            ),
        ),
    ]);
    assert_eq!(daemon.run(&["run", "img", "/nope"]), ExitCode::from(127));
}

#[test]
fn a_missing_image_is_pulled_once_and_a_failed_pull_exits_with_125() {
    let daemon = ScriptedDaemon::start(&[
        ("POST /containers/create", Answer::Plain(404, r#"{"message":"No such image: img:latest"}"#)),
        ("POST /images/create", Answer::Plain(200, "{\"status\":\"Pulling\"}\r\n{\"error\":\"denied\"}\r\n")),
    ]);
    assert_eq!(daemon.run(&["run", "-d", "img"]), ExitCode::from(125));
    let asked = daemon.asked();
    assert_eq!(
        asked.iter().filter(|line| line.contains("/images/create?fromImage=img&tag=latest")).count(),
        1
    );
    assert_eq!(asked.iter().filter(|line| line.contains("/containers/create")).count(), 1, "{asked:?}");
    assert_eq!(daemon.run(&["run", "-d", "--pull", "never", "img"]), ExitCode::from(125));
}

#[test]
fn usage_errors_exit_with_125_for_run_and_1_elsewhere() {
    let daemon = ScriptedDaemon::start(&[]);
    assert_eq!(daemon.run(&["run", "--frobnicate", "img"]), ExitCode::from(125));
    assert_eq!(daemon.run(&["run", "-p", "x:y:z:1", "img"]), ExitCode::from(125));
    assert_eq!(daemon.run(&["ps", "--frobnicate"]), ExitCode::from(1));
    assert_eq!(daemon.run(&["container", "create", "--frobnicate"]), ExitCode::from(125));
    assert_eq!(daemon.run(&["service", "create", "--frobnicate"]), ExitCode::from(1));
    assert_eq!(daemon.run(&["ps", "--help"]), ExitCode::SUCCESS);
    assert!(daemon.asked().is_empty());
}

#[test]
fn an_exec_exits_as_its_process() {
    let daemon = ScriptedDaemon::start(&[
        ("POST /containers/web/exec", Answer::Plain(201, r#"{"Id":"e1"}"#)),
        ("POST /exec/e1/start", Answer::Upgrade(b"\x02\0\0\0\0\0\0\x04oops".to_vec())),
        ("GET /exec/e1/json", Answer::Plain(200, r#"{"ExitCode":3,"Running":false}"#)),
    ]);
    assert_eq!(daemon.run(&["exec", "web", "false"]), ExitCode::from(3));
}

#[test]
fn each_operand_is_tried_and_one_failure_fails_the_command() {
    let daemon = ScriptedDaemon::start(&[("POST /containers/b/stop", Answer::Plain(204, ""))]);
    assert_eq!(daemon.run(&["stop", "-t", "3", "a", "b"]), ExitCode::from(1));
    assert!(daemon.asked().iter().any(|line| line.contains("/containers/b/stop?t=3")));
    assert_eq!(daemon.run(&["rm", "-f", "missing"]), ExitCode::SUCCESS);
    assert_eq!(daemon.run(&["rm", "missing"]), ExitCode::from(1));
}

#[test]
fn a_broken_daemon_is_an_error_and_never_a_panic() {
    let daemon = ScriptedDaemon::start(&[
        ("GET /containers/json", Answer::Plain(200, "{nonsense")),
        ("GET /images/json", Answer::Plain(500, "<html>")),
        ("GET /networks", Answer::Plain(200, r#"{"an":"object"}"#)),
        ("GET /volumes", Answer::Plain(200, "")),
        ("GET /info", Answer::Plain(200, "[]")),
        ("GET /containers/x/json", Answer::Plain(200, r#"{"Id":5,"State":"odd"}"#)),
    ]);
    assert_eq!(daemon.run(&["ps"]), ExitCode::from(1));
    assert_eq!(daemon.run(&["images"]), ExitCode::from(1));
    assert_eq!(daemon.run(&["network", "ls"]), ExitCode::from(1));
    assert_eq!(daemon.run(&["volume", "ls"]), ExitCode::from(1));
    assert_eq!(daemon.run(&["info"]), ExitCode::from(1));
    assert_eq!(daemon.run(&["info", "--format", "json"]), ExitCode::from(1));
    assert_eq!(daemon.run(&["info", "--format", "{{.ID}}"]), ExitCode::from(1));
    assert_eq!(daemon.run(&["version"]), ExitCode::from(1));
    assert_eq!(daemon.run(&["attach", "x"]), ExitCode::from(1));
    let gone = std::env::temp_dir().join("no-such-socket-here");
    let host = format!("unix://{}", gone.display());
    assert_eq!(gantry_cli::main(["gantry", "-H", &host, "ps"].map(Into::into)), ExitCode::from(1));
}

#[test]
fn names_of_operands_cannot_change_the_request() {
    let daemon = ScriptedDaemon::start(&[]);
    assert_eq!(daemon.run(&["start", "../images/prune?x="]), ExitCode::from(1));
    let asked = daemon.asked();
    assert!(
        asked.iter().any(|line| line.contains("/containers/..%2Fimages%2Fprune%3Fx%3D/start")),
        "{asked:?}"
    );
}

#[test]
fn status_needs_one_request_and_exits_with_3_after_any_error() {
    let healthy =
        Answer::Plain(200, r#"{"Status":"ok","Alerts":[],"Unknown":[],"Cluster":null,"IsWorker":false}"#);
    let daemon = ScriptedDaemon::start(&[("GET /gantry/status", healthy)]);
    assert_eq!(daemon.run(&["status"]), ExitCode::SUCCESS);
    assert_eq!(daemon.asked(), ["GET /gantry/status"]);
    assert_eq!(daemon.run(&["status", "--frobnicate"]), ExitCode::from(3));
    for answer in [Answer::Plain(403, r#"{"message":"permission denied"}"#), Answer::Plain(200, "")] {
        let daemon = ScriptedDaemon::start(&[("GET /gantry/status", answer)]);
        assert_eq!(daemon.run(&["status"]), ExitCode::from(3));
    }
}

#[test]
fn pruning_volumes_by_age_is_rejected_before_anything_is_removed() {
    let daemon = ScriptedDaemon::start(&[]);
    for command in [["volume", "prune", "--all"], ["system", "prune", "--volumes"]] {
        let status = daemon.run(&[command, ["--force", "--filter", "until=24h"]].concat());
        assert_eq!((status, daemon.asked()), (ExitCode::FAILURE, Vec::new()));
    }
}

#[test]
fn only_volume_prune_removes_named_volumes() {
    let daemon = ScriptedDaemon::start(
        &["POST /containers/prune", "POST /networks/prune", "POST /volumes/prune"]
            .map(|it| (it, Answer::Plain(200, "{}"))),
    );
    // The daemon does not know the step after the volumes.
    assert_eq!(daemon.run(&["system", "prune", "--all", "--volumes", "--force"]), ExitCode::FAILURE);
    assert_eq!(daemon.run(&["volume", "prune", "--all", "--force"]), ExitCode::SUCCESS);
    let requests = daemon.asked().into_iter().filter(|it| it.starts_with("POST /volumes/prune"));
    assert_eq!(Vec::from_iter(requests.map(|it| it.contains("all"))), [false, true]);
}

#[test]
fn a_daemon_that_would_prune_named_volumes_is_not_asked_for_anonymous_ones() {
    let ping = Answer::Raw("HTTP/1.1 200 OK\r\nApi-Version: 1.41\r\nContent-Length: 0\r\n\r\n");
    let daemon = ScriptedDaemon::start(&[
        ("GET /_ping", ping),
        ("POST /v1.41/volumes/prune", Answer::Plain(200, "{}")),
    ]);
    assert_eq!(daemon.run(&["volume", "prune", "--force"]), ExitCode::FAILURE);
    assert_eq!(daemon.asked(), ["GET /_ping"]);
    assert_eq!(daemon.run(&["volume", "prune", "--all", "--force"]), ExitCode::SUCCESS);
}

#[test]
fn wait_fails_if_the_daemon_could_not_wait() {
    let status = Answer::Plain(200, r#"{"StatusCode": 0, "Error": {"Message": "no exit status"}}"#);
    assert_eq!(
        ScriptedDaemon::start(&[("POST /containers/a/wait", status)]).run(&["wait", "a"]),
        ExitCode::FAILURE
    );
}

#[test]
fn swarm_commands_do_without_the_endpoints_that_dockerd_lacks() {
    let unknown = Answer::Plain(404, r#"{"message": "page not found"}"#);
    let daemon = ScriptedDaemon::start(&[
        ("GET /swarm", Answer::Plain(200, r#"{"Version": {}, "Spec": {}, "JoinTokens": {}}"#)),
        ("POST /swarm/update", Answer::Plain(200, "")),
        ("GET /gantry/operations/ca-rotation/default", unknown.clone()),
        ("GET /services/web", Answer::Plain(200, r#"{"ID": "s", "Version": {}, "Spec": {}}"#)),
        ("GET /gantry/logs", unknown),
        ("GET /services/s/logs", Answer::Plain(200, "")),
    ]);
    assert_eq!(daemon.run(&["swarm", "ca", "--rotate", "--quiet"]), ExitCode::SUCCESS);
    assert_eq!(daemon.run(&["service", "logs", "--raw", "web"]), ExitCode::SUCCESS, "{:?}", daemon.asked());
}

#[test]
fn compose_logs_continues_after_an_unreachable_node_but_not_after_a_broken_response() {
    let services =
        r#"[{"ID": "s", "Spec": {"Name": "shop_db", "Labels": {"com.docker.compose.service": "db"}}}]"#;
    let logs = |batches| {
        let daemon = ScriptedDaemon::start(&[
            ("GET /info", Answer::Plain(200, r#"{"ServerVersion": "28"}"#)),
            ("GET /services", Answer::Plain(200, services)),
            ("GET /gantry/logs", Answer::Plain(200, batches)),
        ]);
        daemon.run(&["compose", "-p", "shop", "logs"])
    };
    assert_eq!(logs("{\"Warnings\": [\"node n2 is down\"]}\n{\"IsLast\": true}\n"), ExitCode::SUCCESS);
    assert_ne!(logs("{\"Warnings\": [\"node n2 is down\"]}\n"), ExitCode::SUCCESS);
}

#[test]
fn an_attached_command_fails_if_the_daemon_could_not_wait() {
    let container = r#"{"Id": "a", "State": {"Running": true}, "Config": {}}"#;
    let daemon = ScriptedDaemon::start(&[
        ("GET /containers/a/json", Answer::Plain(200, container)),
        ("POST /containers/a/attach", Answer::Upgrade(Vec::new())),
        ("POST /containers/a/start", Answer::Plain(204, "")),
        ("POST /containers/a/wait", Answer::Plain(200, r#"{"StatusCode": 0, "Error": {"Message": "lost"}}"#)),
    ]);
    assert_eq!(daemon.run(&["start", "--attach", "a"]), ExitCode::FAILURE);
    assert_eq!(daemon.run(&["attach", "a"]), ExitCode::FAILURE);
    assert_eq!(daemon.asked().iter().filter(|it| it.contains("/wait")).count(), 2);
}

#[test]
fn an_empty_response_is_no_success() {
    for (endpoint, command) in [
        ("POST /images/create", &["pull", "a"][..]),
        ("POST /images/a/push", &["push", "a"]),
        ("GET /version", &["version"]),
        ("GET /containers/a/stats", &["stats", "--no-stream", "a"]),
    ] {
        let daemon = ScriptedDaemon::start(&[(endpoint, Answer::Plain(200, ""))]);
        assert_eq!(daemon.run(command), ExitCode::FAILURE, "{command:?}");
        assert!(daemon.asked().iter().any(|it| it.starts_with(endpoint)), "{:?}", daemon.asked());
    }
}

#[test]
fn updates_keep_the_fields_of_a_newer_daemon() {
    let object = r#"{"ID": "a", "Version": {}, "JoinTokens": {}, "Spec": {"New": 7}}"#;
    let role = r#"{"Name": "a", "Version": 1, "Grants": [], "New": 7}"#;
    let channel = r#"{"Kind": "channel", "Metadata": {"Name": "a"}, "Spec": {"Type": "slack", "New": 7}}"#;
    for (read, body, write, command) in [
        ("GET /services/a", object, "POST /services/a/update", "service scale -d a=2"),
        ("GET /services/a", object, "POST /services/a/update", "service update -d --env-add A=1 a"),
        ("GET /nodes/a", object, "POST /nodes/a/update", "node update --label-add b=c a"),
        ("GET /swarm", object, "POST /swarm/update", "swarm join-token --rotate -q worker"),
        ("GET /gantry/roles/a", role, "PUT /gantry/roles/a", "role update --description b a"),
        (
            "GET /gantry/resources/channel/a",
            channel,
            "PUT /gantry/resources/channel/a",
            "channel update --severity critical a",
        ),
    ] {
        let daemon =
            ScriptedDaemon::start(&[(read, Answer::Plain(200, body)), (write, Answer::Plain(200, "{}"))]);
        let (status, asked) = (daemon.run(&Vec::from_iter(command.split(' '))), daemon.asked());
        assert_eq!(status, ExitCode::SUCCESS, "{asked:?}");
        assert!(asked.iter().any(|it| it.starts_with(write) && it.contains(r#""New":7"#)), "{asked:?}");
    }
}

#[test]
fn a_node_with_an_unknown_value_is_shown() {
    let node = r#"{"ID": "a", "Version": {}, "Spec": {}, "ManagerStatus": {"Reachability": "new"}}"#;
    let daemon = ScriptedDaemon::start(&[("GET /nodes/a", Answer::Plain(200, node))]);
    assert_eq!(daemon.run(&["node", "inspect", "--pretty", "a"]), ExitCode::SUCCESS);
}

#[test]
fn an_exec_fails_if_its_stream_ends_before_its_process() {
    let daemon = ScriptedDaemon::start(&[
        ("POST /containers/web/exec", Answer::Plain(201, r#"{"Id":"e1"}"#)),
        ("POST /exec/e1/start", Answer::Upgrade(Vec::new())),
        ("GET /exec/e1/json", Answer::Plain(200, r#"{"ExitCode":null,"Running":true}"#)),
    ]);
    assert_eq!(daemon.run(&["exec", "web", "pg_dump"]), ExitCode::FAILURE);
}

#[test]
fn an_unknown_status_does_not_prevent_an_update_of_a_repository() {
    let stored = r#"{"Metadata": {"Name": "a"}, "Spec": {"Variables": {"A": "1"}}, "Status": {"Environments": [{"State": "new"}]}}"#;
    let daemon = ScriptedDaemon::start(&[
        ("GET /gantry/resources/git-repository/a", Answer::Plain(200, stored)),
        ("PUT /gantry/resources/git-repository/a", Answer::Plain(204, "")),
    ]);
    assert_eq!(daemon.run(&["git", "update", "--detach", "--env-rm", "A", "a"]), ExitCode::SUCCESS);
    assert!(daemon.asked().iter().any(|it| it.starts_with("PUT") && !it.contains(r#""A""#)));
}

#[test]
fn a_network_is_removed_from_the_deprecated_list() {
    let service = r#"{"ID": "a", "Version": {}, "Spec": {"Networks": [{"Target": "n1"}, {"Target": "n2"}]}}"#;
    let daemon = ScriptedDaemon::start(&[
        ("GET /services/a", Answer::Plain(200, service)),
        ("GET /networks/n1", Answer::Plain(200, r#"{"Id": "n1", "Name": "one"}"#)),
        ("POST /services/a/update", Answer::Plain(200, "{}")),
    ]);
    assert_eq!(daemon.run(&["service", "update", "--detach", "--network-rm", "n1", "a"]), ExitCode::SUCCESS);
    let update = daemon.asked().pop().expect("a request");
    assert!(update.contains(r#""n2""#) && !update.contains(r#""n1""#), "{update}");
}

#[test]
fn the_messages_of_dockerd_select_the_exit_status() {
    for (status, message) in [
        (
            127,
            r#"{"message": "unable to start container process: exec: \"/a\": stat /a: no such file or directory"}"#,
        ),
        (126, r#"{"message": "unable to start container process: exec: \"/etc\": permission denied"}"#),
        (125, r#"{"message": "port is already allocated"}"#),
    ] {
        let daemon = ScriptedDaemon::start(&[
            ("POST /containers/create", CREATED),
            ("POST /containers/abc/start", Answer::Plain(400, message)),
        ]);
        assert_eq!(daemon.run(&["run", "--detach", "img"]), ExitCode::from(status));
    }
}

#[test]
fn connecting_to_the_default_context_disconnects() {
    assert_eq!(ScriptedDaemon::start(&[]).run(&["connect", "default"]), ExitCode::SUCCESS);
}

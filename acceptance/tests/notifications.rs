//! Notification channels and the timeline. The planner's `history` tests have the decisions.

use acceptance::children::ChildGuard;
use acceptance::cluster::{WAIT_TIMEOUT, running};
use acceptance::docker::Docker;
use acceptance::nodes::{IMAGE, Nodes, Setup};
use acceptance::suite::{Case, Suite, case, full};
use acceptance::{fixtures, wait};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const ONE_NODE: &[Case<Nodes>] = &[
    case("a failed deployment is reported and kept, although another channel hangs", deployment),
    full("ntfy gets a message, and names a wrong password", ntfy).requires(fixtures::micromamba),
    full("Alertmanager accepts the alerts of a webhook, and its own has the same fields", alertmanager),
    full("an email is sent only with TLS, to a trusted server, with the right password", email),
];

const THREE_NODES: &[Case<Nodes>] = &[
    full("a lost leader is one message, which is retried, and its return is another", lost_leader),
    full("the loss of quorum is reported, and so is its end", quorum),
];

/// Covers the detection of a lost node, the wait for related alerts, and a retry.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(180);
const RECEIVER: &str = "127.0.0.1:9999";

pub fn register(suite: &mut Suite) {
    suite.add("notifications", || up(1), &[ONE_NODE]);
    suite.add("notifications", || up(3), &[THREE_NODES]);
}

fn up(count: usize) -> Nodes {
    let setup = Setup::new(count);
    let rules = setup.path("rules.json");
    // The machine's disk is not part of the test.
    fs::write(&rules, r#"{"off": ["DiskFull", "DiskFilling"]}"#).expect("write the rules");
    let nodes = setup.flags(&[&format!("--alert-rules={}", rules.display())]).up();
    (1..=count).for_each(|number| nodes.import_quick_to_stop(number));
    nodes
}

/// An HTTP server on each node. It never answers `/hang`, and knows only paths below `/hooks`.
#[derive(Clone, Default)]
struct Receiver {
    /// The request line and the body of each request that it has accepted.
    accepted: Arc<Mutex<Vec<String>>>,
    is_down: Arc<AtomicBool>,
}

impl Receiver {
    fn start(nodes: &Nodes) -> Self {
        let receiver = Self::default();
        for number in 1..=nodes.all().len() {
            let (listener, receiver) = (nodes.listen_on(number, RECEIVER), receiver.clone());
            std::thread::spawn(move || {
                let mut open = Vec::new();
                for mut stream in listener.incoming().flatten() {
                    drop(receiver.answer(&mut stream));
                    open.push(stream);
                }
            });
        }
        receiver
    }

    fn answer(&self, stream: &mut TcpStream) -> std::io::Result<()> {
        let mut reader = BufReader::new(&*stream);
        let head =
            Vec::from_iter(reader.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty()));
        let length =
            head.iter().find_map(|it| it.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
        let mut request = head.first().cloned().unwrap_or_default() + "\n";
        reader.take(length.unwrap_or(0)).read_to_string(&mut request)?;
        let (status, body) = match request.split(' ').nth(1).unwrap_or_default() {
            "/hang" => return Ok(()),
            _ if self.is_down.load(Ordering::Relaxed) => (503, "maintenance".to_owned()),
            path if path.starts_with("/hooks/") => (200, "ok".to_owned()),
            path => (404, format!("no_service at {path}")),
        };
        self.accepted.lock().expect("a lock").extend((status == 200).then_some(request));
        write!(
            stream,
            "HTTP/1.1 {status} \r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
            body.len()
        )
    }

    fn with(&self, text: &str) -> Vec<String> {
        self.accepted.lock().expect("a lock").iter().filter(|it| it.contains(text)).cloned().collect()
    }

    /// Waits for a request that contains `text`.
    fn expect(&self, text: &str) -> String {
        wait::until(&format!("a message with {text:?}"), MESSAGE_TIMEOUT, || {
            self.with(text).pop().ok_or_else(|| format!("{:#?}", self.with("")))
        })
    }
}

fn secret(cli: &Docker, name: &str, content: &str) {
    let created = cli.with_input(&format!("secret create {name} -"), content.as_bytes());
    assert_eq!(created.code, 0, "{}", created.err);
}

fn slack(cli: &Docker, name: &str, path: &str, flags: &str) {
    secret(cli, name, &format!("http://{RECEIVER}{path}\n"));
    cli.ok(&format!("channel create --type slack --secret {name} {flags} {name}"));
}

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in {text}");
}

fn deployment(nodes: &Nodes) {
    let (cli, receiver) = (nodes.cli(1), Receiver::start(nodes));
    slack(&cli, "hangs", "/hang", "--deployments all");
    slack(&cli, "ops", "/hooks/x7Kq2mVw9z", "--deployments failed");
    slack(&cli, "typo", "/hoks/x7Kq2mVw9z", "--severity critical --application other");
    cli.ok(&format!("channel create --type heartbeat --url http://{RECEIVER}/hooks/ping alive"));
    has(&cli.fails("channel test typo").err, &["answered 404 Not Found: no_service at /hoks/***"]);
    has(&cli.fails("secret rm ops").err, &["in use by channel ops"]);

    let up = |command: &str| {
        let file = format!(
            "services: {{web: {{image: '{IMAGE}', command: {command}, healthcheck: {{test: 'true', interval: 1s}}}}}}"
        );
        cli.with_input("up --quiet --project-name shop --file -", file.as_bytes()).code
    };
    assert_ne!(up("[sh, -c, 'exit 3']"), 0);
    has(
        &receiver.expect("FAILED deployment: shop"),
        &["POST /hooks/x7Kq2mVw9z", "service web", "gantry service logs"],
    );
    // The attempt on the other channel has not even timed out.
    assert_eq!(cli.ok("channel inspect --format {{.Status.Attempts}} hangs"), "0");
    receiver.expect("GET /hooks/ping");
    assert_eq!(up("[/sample-server]"), 0);
    cli.ok("down --project-name shop");
    wait::until("the timeline has it all", WAIT_TIMEOUT, || {
        let listed = cli.ok("timeline --type deployment --format {{.Status}} shop");
        wait::that(listed == "failed\nsucceeded\nremoved", listed)
    });
    has(&cli.ok("timeline --type restart shop"), &["shop_web", "non-zero exit (3)"]);
    assert_eq!(cli.ok("timeline --until 1h --format {{.Type}}"), "");
    assert_eq!(receiver.with("SUCCEEDED"), [""; 0]);
    let shown = cli.ok("channel ls") + &cli.ok("channel inspect hangs ops typo") + &nodes.daemon_log(1);
    has(&shown, &["delivered", "no_service"]);
    assert!(!shown.contains("x7Kq2mVw9z") && !shown.contains("\"Queue\""), "{shown}");
}

fn ntfy(nodes: &Nodes) {
    let (cli, users) = (nodes.cli(1), nodes.path("users.db"));
    let program = fixtures::conda(&["ntfy=2.21.0"]).join("bin/ntfy");
    let ntfy = |line: &str| {
        let mut command = Command::new(&program);
        command
            .args(line.split(' '))
            .env("NTFY_AUTH_FILE", &users)
            .env("NTFY_AUTH_DEFAULT_ACCESS", "read-only");
        command.env("NTFY_PASSWORD", "p@ss w0rd");
        command
    };
    let _server = ChildGuard(vec![nodes.spawn_on(1, ntfy("serve --listen-http 127.0.0.1:8090"))]);
    wait::until("ntfy listens", WAIT_TIMEOUT, || {
        nodes.connect_on(1, "127.0.0.1:8090").map_err(|it| it.to_string())
    });
    wait::stdout(&mut ntfy("user add --role admin gantry"));
    let token = wait::output(&mut ntfy("token add gantry")).expect("run ntfy");
    let token = String::from_utf8_lossy(&[token.stdout, token.stderr].concat()).into_owned();
    secret(&cli, "token", token.split(' ').find(|it| it.starts_with("tk_")).expect("a token"));
    secret(&cli, "password", "p@ss w0rd");
    secret(&cli, "wrong", "guess");
    cli.ok(
        "channel create --type ntfy --url http://127.0.0.1:8090/ops --username gantry --secret wrong phone",
    );
    has(&cli.fails("channel test phone").err, &["401", "unauthorized"]);
    cli.ok("channel update --secret password phone");
    cli.ok("channel test phone");
    cli.ok("channel update --username= --secret token --severity critical phone");
    cli.ok("channel test phone");
    has(
        &nodes.on_node(1, "http://127.0.0.1:8090/ops/json?poll=1"),
        &[
            "\"title\":\"WARNING Test: phone\"",
            "\"title\":\"CRITICAL Test: phone\"",
            "\"priority\":4",
            "Nothing is wrong",
        ],
    );
}

fn alertmanager(nodes: &Nodes) {
    let root = fixtures::built_by("alertmanager", |dir| {
        let script =
            "mkdir \"$0\" && cd \"$0\" && apt-get download prometheus-alertmanager && dpkg-deb -x ./*.deb .";
        let mut command = Command::new("sh");
        command.args(["-c", script]).arg(dir);
        command
    });
    let (cli, receiver, config) = (nodes.cli(1), Receiver::start(nodes), nodes.path("alertmanager.yml"));
    let receivers = format!("[{{name: ops, webhook_configs: [{{url: 'http://{RECEIVER}/hooks/theirs'}}]}}]");
    fs::write(&config, format!("{{route: {{receiver: ops, group_wait: 0s}}, receivers: {receivers}}}"))
        .expect("a file");
    // Debian's build reads its templates from /usr/share.
    let mut server = fixtures::with_private_mounts("sh");
    server.args([
        "-c",
        "mount --bind \"$0/usr/share\" /usr/share && exec \"$0/usr/bin/prometheus-alertmanager\" \"$@\"",
    ]);
    server.arg(root).args([
        "--web.listen-address=127.0.0.1:9093",
        "--cluster.listen-address=",
        "--config.file",
    ]);
    server.arg(config).arg("--storage.path").arg(nodes.path("alertmanager"));
    let _server = ChildGuard(vec![nodes.spawn_on(1, server)]);
    cli.ok(&format!("channel create --type webhook --url http://{RECEIVER}/hooks/ours hook"));
    cli.ok("channel test hook");
    let body = |path: &str| -> Value {
        let request = receiver.expect(path);
        serde_json::from_str(request.split_once('\n').expect("a body").1).expect("JSON")
    };
    let ours = body("/hooks/ours");
    fs::write(nodes.path("alerts.json"), ours["alerts"].to_string()).expect("a file");
    let post = format!(
        "curl -sS --fail-with-body --noproxy '*' --json @{} http://127.0.0.1:9093/api/v2/alerts",
        nodes.path("alerts.json").display()
    );
    wait::until("Alertmanager accepts the alerts", WAIT_TIMEOUT, || {
        let answer = nodes.try_sh(1, &post);
        wait::that(answer.code == 0, answer.out + &answer.err)
    });
    let theirs = body("/hooks/theirs");
    for pointer in ["", "/alerts/0"] {
        let fields = |body: &Value| {
            let object = body.pointer(pointer).and_then(Value::as_object).expect("an object");
            let fields = object.iter().filter(|(key, _)| *key != "text");
            Vec::from_iter(fields.map(|(key, value)| (key.clone(), std::mem::discriminant(value))))
        };
        assert_eq!(BTreeMap::from_iter(fields(&ours)), BTreeMap::from_iter(fields(&theirs)));
    }
    for pointer in
        ["/version", "/status", "/commonLabels", "/commonAnnotations", "/alerts/0/labels", "/alerts/0/endsAt"]
    {
        assert_eq!(ours.pointer(pointer), theirs.pointer(pointer), "{pointer}");
    }
}

fn email(nodes: &Nodes) {
    let (cli, address, mailbox) = (nodes.cli(1), nodes.address(1), nodes.path("mailbox"));
    let own = rcgen::generate_simple_self_signed([address.to_string()]).expect("a certificate");
    fs::write(nodes.path("cert.pem"), own.cert.pem()).expect("a file");
    fs::write(nodes.path("key.pem"), own.signing_key.serialize_pem()).expect("a file");
    let mut server = Command::new("python3");
    server.env("PYTHONPATH", crate::openapi::python_package("aiosmtpd", "1.4.6"));
    server.args(["-W", "ignore", "-c", include_str!("notifications/smtp_server.py")]);
    server.args([nodes.path("cert.pem"), nodes.path("key.pem"), mailbox.clone()]);
    let _server = ChildGuard(vec![nodes.spawn_on(1, server)]);
    wait::until("the server listens", WAIT_TIMEOUT, || {
        nodes.connect_on(1, "127.0.0.1:587").map_err(|it| it.to_string())
    });
    secret(&cli, "password", "p@ss w0rd");
    secret(&cli, "wrong", "guess");
    cli.ok(&format!(
        "channel create --type email --url smtp://{address}:25 --username gantry --secret wrong --from gantry@example.org \
         --to a@example.org,b@example.org mail"
    ));
    has(&cli.fails("channel test mail").err, &["does not offer STARTTLS"]);
    cli.ok(&format!("channel update --url smtp://{address} mail"));
    has(&cli.fails("channel test mail").err, &["failed to start TLS", "certificate"]);
    for port in [465, 587] {
        let dir = nodes.certificates().join(format!("{address}:{port}"));
        fs::create_dir_all(&dir)
            .and_then(|()| fs::write(dir.join("ca.crt"), own.cert.pem()))
            .expect("a file");
    }
    has(&cli.fails("channel test mail").err, &["failed to log in", "535", "credentials invalid"]);
    for scheme in ["smtp", "smtps"] {
        cli.ok(&format!("channel update --url {scheme}://{address} --secret password mail"));
        cli.ok("channel test mail");
    }
    let emails = fs::read_to_string(mailbox).expect("the mailbox");
    assert_eq!(
        emails.matches("['a@example.org', 'b@example.org'] WARNING Test: mail").count(),
        2,
        "{emails}"
    );
}

fn lost_leader(nodes: &Nodes) {
    let (leader, receiver) = (nodes.leader(), Receiver::start(nodes));
    let (other, name) = (leader % 3 + 1, nodes.hostname(leader));
    let cli = nodes.cli(other);
    slack(&cli, "ops", "/hooks/ops", "--deployments all");
    for service in ["a", "b", "c"] {
        cli.ok(&format!(
            "service create -d --no-resolve-image --name shop_{service} --label com.docker.stack.namespace=shop \
             --constraint node.hostname=={name} {IMAGE}"
        ));
        running(nodes, other, &format!("shop_{service}"), 1);
    }
    receiver.is_down.store(true, Ordering::Relaxed);
    cli.ok("service update --quiet --no-resolve-image --env-add A=1 --update-monitor 1s shop_a");
    wait::until("a delivery has failed", WAIT_TIMEOUT, || {
        let listed = cli.ok("channel ls");
        wait::that(listed.contains("503 Service Unavailable: maintenance"), listed)
    });
    nodes.kill_daemon(leader);
    receiver.is_down.store(false, Ordering::Relaxed);
    receiver.expect("Service shop_a was updated");
    let lost = receiver.expect(&format!("CRITICAL NodeDown: {name}"));
    has(
        &lost,
        &["TasksMissing: shop_a", "TasksMissing: shop_b", "TasksMissing: shop_c", "systemctl status gantry"],
    );
    nodes.start_daemon(leader);
    receiver.expect(&format!("RESOLVED NodeDown: {name}"));
    assert_eq!([receiver.with("CRITICAL NodeDown").len(), receiver.with("was updated").len()], [1, 1]);
    // The former leader has the history too.
    let timeline = nodes.cli(leader).ok("timeline --format {{.Type}}/{{.Rule}}/{{.About}}/{{.Status}}");
    has(&timeline, &["deployment//shop_a/succeeded", &format!("alert/NodeDown/{name}/resolved")]);
    has(&cli.ok("timeline --type node shop"), &["It ran containers of shop_a, shop_b, shop_c"]);
}

fn quorum(nodes: &Nodes) {
    let (cli, receiver) = (nodes.cli(1), Receiver::start(nodes));
    slack(&cli, "ops", "/hooks/ops", "");
    cli.ok("channel test ops");
    [2, 3].into_iter().for_each(|number| nodes.kill_daemon(number));
    has(
        &receiver.expect("CRITICAL NoLeader"),
        &["quorum requires 2 of 3 managers", "Sent by Gantry on node1"],
    );
    [2, 3].into_iter().for_each(|number| nodes.start_daemon(number));
    receiver.expect("RESOLVED NoLeader");
    assert_eq!(receiver.with("CRITICAL NoLeader").len(), 1);
    has(&cli.ok("timeline"), &["alert NoLeader"]);
}

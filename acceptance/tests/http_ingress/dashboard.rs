//! The dashboard at a hostname of the ingress, and the temporary listener of `gantry setup`.

use crate::http_ingress::certificates::{VALIDITY_SECS, issuer, pebble, save_root, write};
use acceptance::children::ChildGuard;
use acceptance::cluster::{WAIT_TIMEOUT, image};
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use serde_json::{Value, json};
use std::fs::File;
use std::process::Command;

pub const CASES: &[Case<Nodes>] = &[
    case("the dashboard gets a certificate, and every node leads to a manager", hostname),
    full("a setup link works once, and its listener closes when the hostname works", setup),
];

const HOST: &str = "gantry.shop.example";

/// Runs curl, and returns the status code followed by the body. The code is 000 without a response.
fn curl(args: &[&str]) -> String {
    let mut curl = Command::new("curl");
    curl.args(["-s", "--compressed", "--max-time", "10", "--noproxy", "*", "-w", "%{http_code}"]).args(args);
    let output = String::from_utf8_lossy(&wait::output(&mut curl).expect("run curl").stdout).into_owned();
    let (body, code) = output.split_at(output.len() - 3);
    format!("{code} {body}")
}

/// Sends a request for the dashboard's hostname to a node, and verifies the certificate.
fn request(nodes: &Nodes, node: usize, path: &str, args: &[&str]) -> String {
    let (root, address) =
        (nodes.path("root.pem").display().to_string(), format!("{HOST}:443:{}", nodes.address(node)));
    curl(&[&["--cacert", &root, "--resolve", &address, &format!("https://{HOST}{path}")], args].concat())
}

fn await_status(nodes: &Nodes, node: usize, path: &str, args: &[&str], status: &str) {
    wait::until(&format!("node {node} answers {path} with {status}"), 2 * WAIT_TIMEOUT, || {
        let response = request(nodes, node, path, args);
        wait::that(response.starts_with(status), response)
    });
}

fn hostname(nodes: &Nodes) {
    let (_servers, cli) = (pebble(nodes, VALIDITY_SECS), nodes.cli(1));
    save_root(nodes);
    cli.ok(&format!("node demote {}", nodes.hostname(2)));
    assert!(curl(&[&format!("http://{}/", nodes.address(2))]).starts_with("000"), "a port is open too early");
    cli.ok(&format!("service create -d --name proxy --replicas 0 -p 443:80 {}", image(nodes)));
    let set_hostname = format!("ingress update --dashboard-hostname {HOST}");
    assert!(cli.fails(&set_hostname).err.contains("service proxy publishes port 443"));
    cli.ok("service rm proxy");
    cli.ok(&set_hostname);
    (1..=3).for_each(|node| await_status(nodes, node, "/", &[], "200 <!doctype html>"));
    assert!(request(nodes, 2, "/api/here/info", &[]).starts_with("401"));

    // No service gets the dashboard's requests, which carry its sessions.
    let create = format!("service create -d --name greedy {}", image(nodes));
    let error = cli.fails(&create.replace(" -d ", &format!(" -l gantry.http.host={HOST} "))).err;
    assert!(error.contains("the dashboard has the hostname"), "{error}");
    assert!(cli.fails(&create.replace(" -d ", " -p 443:80 ")).err.contains("for the dashboard"));
    cli.ok(&create.replace(
        " -d ",
        " -l traefik.http.routers.all.rule=PathPrefix(`/`) -l gantry.http.host=greedy.example ",
    ));
    assert!(
        cli.fails("ingress update --dashboard-hostname greedy.example").err.contains("service greedy has")
    );
    for (scheme, status) in [("http", "307"), ("https", "421")] {
        let response =
            curl(&["-k", "-H", &format!("Host: {HOST}"), &format!("{scheme}://{}/", nodes.address(2))]);
        assert!(response.starts_with(status), "{response}");
    }

    // The manager learns the client's address through a worker.
    let client = nodes.outside_address().to_string();
    for (allow, status) in [("192.0.2.0/24", "403"), (&client, "200"), ("", "403")] {
        cli.ok(&format!("ingress update --dashboard-allow={allow}"));
        await_status(nodes, 2, "/", &[], status);
        assert_eq!(
            request(nodes, 2, "/session", &["--json", "{}"]).contains("not available from"),
            status == "403"
        );
        assert!(request(nodes, 2, "/webhooks/shop", &["--json", "{}"]).starts_with("401"));
    }

    cli.ok("ingress update --dashboard-allow all");
    await_status(nodes, 2, "/", &[], "200");
    cli.ok(&format!("node promote {}", nodes.hostname(2)));
    await_status(nodes, 2, "/", &[], "200");

    // A former hostname keeps its key to the managers, and its sessions from services.
    cli.ok("ingress update --dashboard-hostname=");
    wait::until("the proxy answers without the key", WAIT_TIMEOUT, || {
        let issuer = issuer(nodes, 3, HOST)?;
        wait::that(!issuer.contains("Pebble"), issuer)
    });
    let take = format!("service update -d --label-add gantry.http.host={HOST} greedy");
    assert!(cli.fails(&take).err.contains("--dashboard-release"));
    let response = curl(&["-k", "-H", &format!("Host: {HOST}"), &format!("https://{}/", nodes.address(3))]);
    assert!(response.starts_with("410"), "the catch-all route got the request: {response}");
    assert!(cli.fails("service update -d --publish-add 443:80 greedy").err.contains("--dashboard-release"));
    let host_mode = " -d -p mode=host,published=443,target=80 --constraint node.hostname==none ";
    cli.ok(&create.replace("greedy", "unplaced").replace(" -d ", host_mode));
    let error = cli.fails("service update -d --constraint-rm node.hostname==none unplaced").err;
    assert!(error.contains("--dashboard-release"), "{error}");
    cli.ok("service rm unplaced");
    assert!(cli.fails("resource rm ingress-config default").err.contains("--dashboard-release"));
    assert!(cli.fails("ingress update --dashboard-release other.example").err.contains("not a former"));
    cli.ok(&format!("ingress update --dashboard-release {HOST}."));
    cli.ok(&take);

    // That needs neither a certificate nor another route.
    cli.ok("service rm greedy");
    cli.ok("ingress update --dashboard-hostname other.example");
    cli.ok("ingress update --dashboard-hostname=");
    wait::until("the ingress keeps its port", WAIT_TIMEOUT, || {
        let response = curl(&["-k", "-H", "Host: other.example", &format!("https://{}/", nodes.address(3))]);
        wait::that(response.starts_with("410"), response)
    });
}

fn setup(nodes: &Nodes) {
    let cli = nodes.cli(1);
    let open = || {
        let output = cli.ok("setup");
        let link = output.split_whitespace().find(|it| it.starts_with("https://")).expect("a link");
        let (url, fragment) = link.split_once('#').expect("a token");
        (format!("{url}session"), fragment.split_once('=').expect("a token").1.to_owned(), output.clone())
    };
    let ((_, replaced, _), (url, token, output)) = (open(), open());
    let script = format!(
        "openssl s_client -connect {}:9320 </dev/null | openssl x509 -noout -fingerprint -sha256",
        nodes.address(1)
    );
    let served = nodes.sh(2, &script);
    assert!(output.contains(served.trim().split_once('=').expect("a fingerprint").1), "{served}\n{output}");

    let accept = |token: &str, user: &str| {
        let body = json!({"Invitation": token, "User": user, "Password": "a long password"});
        curl(&["-k", "--json", &body.to_string(), &url])
    };
    assert!(accept(&replaced, "eve").starts_with("403"));
    assert!(accept(&token, "not a name").starts_with("400"));
    let session: Value = serde_json::from_str(&accept(&token, "ada")[4..]).expect("a session");
    assert!(accept(&token, "eve").starts_with("403"));
    assert_eq!(cli.ok("user ls -q"), "ada");

    // The hostname does not work yet, because Pebble is not running.
    cli.ok(&format!("ingress update --dashboard-hostname {HOST}"));
    let header = format!("Authorization: Bearer {}", session["Session"].as_str().expect("a session"));
    let (as_ada, info) = (["-H", &header], url.replace("/session", "/api/here/gantry/ingress/dashboard"));
    wait::until("the failure is reported", WAIT_TIMEOUT, || {
        let response = curl(&["-k", "-H", &header, &info]);
        wait::that(response.contains("failed to register an ACME account"), response)
    });
    let _servers = pebble(nodes, VALIDITY_SECS);
    save_root(nodes);
    cli.ok(&format!("resource rm certificate {HOST}"));
    await_status(nodes, 1, "/", &[], "200");
    assert!(curl(&["-k", &info]).starts_with("401"), "a stranger has closed the listener");
    // The hostname may lead to another manager.
    await_status(nodes, 2, "/api/here/_ping", &as_ada, "200");
    wait::until("the listener is closed", WAIT_TIMEOUT, || {
        let response = curl(&["-k", &info]);
        wait::that(response.starts_with("000"), response)
    });

    let spec = json!({"Spec": {"Dashboard": {"Hostnames": [HOST], "Allow": ["192.0.2.0/24"]}}}).to_string();
    let put = ["-H", &header, "-X", "PUT", "--json", &spec];
    let refusal = request(nodes, 1, "/api/here/gantry/resources/ingress-config/default", &put);
    assert!(
        refusal.contains(&format!("your own address {} is missing", nodes.outside_address())),
        "{refusal}"
    );

    // With users, the link logs in, and cannot create another administrator.
    let (url, token, _) = open();
    assert!(accept(&token, "eve").starts_with("403"));
    assert!(curl(&["-k", "--json", &json!({"Token": token}).to_string(), &url]).starts_with("200"));
    let key = "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13";
    let upgrade = format!(
        "GET /live HTTP/1.1\r\nHost: a\r\n{header}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n{key}\r\n\r\n"
    );
    write(&nodes.path("upgrade"), &upgrade);
    let mut client = Command::new("openssl");
    client.args(["s_client", "-quiet", "-connect", &format!("{}:9320", nodes.address(1))]);
    client
        .stdin(File::open(nodes.path("upgrade")).expect("open"))
        .stdout(File::create(nodes.path("live")).expect("create"));
    let mut client = ChildGuard(vec![client.spawn().expect("run openssl")]);
    wait::until("a WebSocket is open", WAIT_TIMEOUT, || {
        let received =
            String::from_utf8_lossy(&std::fs::read(nodes.path("live")).unwrap_or_default()).into_owned();
        wait::that(received.starts_with("HTTP/1.1 101"), received)
    });
    cli.ok("setup --close");
    wait::until("the WebSocket is closed", WAIT_TIMEOUT, || {
        wait::that(matches!(client.0[0].try_wait(), Ok(Some(_))), "it is open")
    });
    assert!(curl(&["-k", &url]).starts_with("000"));
}

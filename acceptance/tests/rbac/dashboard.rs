//! Dashboard access control, tested without a browser.

use crate::rbac::web::{WebClient, answers};
use crate::rbac::{Fixture, PASSWORD, has};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, full};
use acceptance::{http, wait};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

pub const CASES: &[Case<Fixture>] = &[
    full("the_panel_acts_as_its_user_on_every_node", the_dashboard_acts_as_its_user_on_every_node),
    full("the_panel_shows_live_what_may_be_read_now", the_dashboard_shows_live_what_may_be_read_now),
    full(
        "a_link_to_the_panel_is_worth_what_its_maker_is",
        a_link_to_the_dashboard_is_worth_what_its_maker_is,
    ),
    full("the_dashboards_old_passwords_need_a_user", the_dashboards_old_passwords_need_a_user),
    full(
        "a_deployment_in_the_panel_reads_nothing_of_the_host",
        a_deployment_in_the_dashboard_reads_nothing_of_the_host,
    ),
];

/// The dashboard's htpasswd file. Both users have the password [`PASSWORD`].
pub const HTPASSWD: &str = "\
olga:$2b$05$TfxnrIatcOaumwlwEeQn9u.LomZ392I.m.038r5J/60SYLAWgC4ie
otto:$2b$05$TfxnrIatcOaumwlwEeQn9u.LomZ392I.m.038r5J/60SYLAWgC4ie
";

const WHOAMI: &str = "/api/here/gantry/whoami";

fn the_dashboard_acts_as_its_user_on_every_node(site: &Fixture) {
    site.create_teams("team=b");
    let token = site.token("paula", "operator,team=a");
    site.settle();
    for team in ["a", "b"] {
        site.docker(2).ok(&format!("create --name of-{team} --label gantry.team={team} {IMAGE}"));
    }
    let stranger = WebClient::new(site, 1, "127.0.1.1");
    answers(
        &stranger.dashboard("POST", "/session", &json!({"User": "paula", "Password": "wrong"})),
        401,
        "incorrect username",
    );
    answers(&stranger.bearing(&token).get(WHOAMI), 401, "only session tokens");
    let paula = stranger.as_user("paula");
    let list = paula.get("/api/node2/containers/json?all=1").body;
    assert!(list.contains("of-a") && !list.contains("of-b"), "{list}");
    answers(&paula.dashboard("POST", "/api/node2/containers/of-a/start", &Value::Null), 204, "");
    answers(
        &paula.dashboard("POST", "/api/node2/containers/of-b/start", &Value::Null),
        403,
        "--grant-add operate",
    );
    answers(&paula.get("/api/here/swarm"), 403, "read,kind=swarm");
    let id = paula.get(WHOAMI).json()["TokenID"].as_str().expect("an id").to_owned();
    has(&site.cli(1).ok("token ls"), &[&id]);
    answers(&paula.dashboard("DELETE", "/session", &Value::Null), 204, "");
    assert!(!site.cli(1).ok("token ls").contains(&id));
    stranger.has_left(&[
        "paula login dashboard refused",
        "paula login dashboard done",
        "paula operate container of-a done",
        "paula operate container of-b refused",
        "paula logout dashboard done",
    ]);
}

/// The first node's `/live` stream.
struct LiveStream(BufReader<TcpStream>);

impl LiveStream {
    fn open(site: &Fixture, session: &str) -> Self {
        let mut stream = site.connect_on(1, "127.0.0.1:9321").expect("reach the panel");
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a time limit");
        let head = "GET /live HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13";
        write!(stream, "{head}\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: gantry, {session}\r\n\r\n")
            .expect("send the handshake");
        let mut reader = BufReader::new(stream);
        let head: Vec<String> =
            (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        has(&head.join("\n"), &["101"]);
        Self(reader)
    }

    /// Returns the next message, or `None` when the stream closes.
    fn next(&mut self) -> Option<String> {
        let mut take = |count: usize| {
            let mut bytes = vec![0; count];
            match self.0.read_exact(&mut bytes) {
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => panic!("the panel is silent"),
                read => read.ok().map(|()| bytes),
            }
        };
        let length = match take(2)?[1] {
            126 => take(2)?.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)),
            short => usize::from(short),
        };
        take(length).map(|text| String::from_utf8_lossy(&text).into_owned())
    }

    fn until(&mut self, text: &str) {
        wait::until(text, WAIT_TIMEOUT, || {
            wait::that(self.next().expect("a message").contains(text), "not yet")
        });
    }

    fn ends(&mut self) {
        wait::until("the end of the stream", WAIT_TIMEOUT, || self.next().map_or(Ok(()), Err));
    }
}

fn the_dashboard_shows_live_what_may_be_read_now(site: &Fixture) {
    site.create_teams("team=b");
    site.token("paula", "viewer,team=a");
    let [_, other] = ["a", "b"].map(|team| {
        site.docker(1).ok(&format!(
            "service create -d --no-resolve-image --name of-{team} --label gantry.team={team} {IMAGE}"
        ))
    });
    wait::until("the other team's task", WAIT_TIMEOUT, || {
        wait::that(!site.docker(1).ok("service ps -q of-b").is_empty(), "none")
    });
    let session =
        WebClient::new(site, 1, "127.0.1.2").session(&json!({"User": "paula", "Password": PASSWORD}));
    let mut live = LiveStream::open(site, &session);
    let first = live.next().expect("a picture");
    has(&first, &["of-a", r#""User":"paula""#, "read,kind=system"]);
    assert!(!first.contains(&other), "{first}");
    site.cli(1).ok("user update paula --grant-add viewer,team=b");
    live.until("of-b");
    site.cli(1).ok("user update paula --grant-rm viewer,team=b");
    live.until(r#""Gone":["#);
    site.cli(1).ok(&format!("token rm {}", session.split('_').nth(1).expect("an id")));
    live.ends();
}

fn a_link_to_the_dashboard_is_worth_what_its_maker_is(site: &Fixture) {
    let web = WebClient::new(site, 1, "127.0.1.3");
    let link = |headers: &str, path: &str| {
        http::request_with(site.docker(1).socket(), headers, "POST", path, "").json()
    };
    let enter = |headers: &str| web.bearing(&web.session(&link(headers, "/gantry/dashboard/link")));
    let [certificate, key] = ["alice.crt", "alice.key"].map(|name| site.1.join(name).display().to_string());
    let alice = web.with(&["--insecure", "--cert", &certificate, "--key", &key]);
    let of_alice = || alice.send("POST", "https://127.0.0.1:2376/gantry/dashboard/link", &Value::Null).json();
    let (root, early, unused) = (enter(""), web.bearing(&web.session(&of_alice())), of_alice());
    answers(&early.get(WHOAMI), 200, r#""Name":"root""#);
    site.token("alice", "viewer");
    answers(&early.get(WHOAMI), 401, "log in first");
    answers(&web.dashboard("POST", "/session", &unused), 403, "run `gantry dashboard` again");
    let own = web.bearing(&web.session(&of_alice())).get(WHOAMI).json();
    assert_eq!(own["Name"], "alice");
    has(&site.cli(1).ok("token ls"), &[own["TokenID"].as_str().expect("an id")]);
    site.token("paula", "deployer");
    answers(&root.get(WHOAMI), 200, r#""Name":"root""#);
    let narrow = site.cli(1).ok("token create --user paula --only read");
    let paula = enter(&format!("Authorization: Bearer {narrow}\r\n"));
    answers(&paula.get(WHOAMI), 200, r#""Name":"paula""#);
    answers(
        &paula.dashboard("POST", "/api/here/volumes/create", &json!({})),
        403,
        "The token's scope does not include this permission",
    );
    site.cli(1).ok(&format!("token rm {}", narrow.split('_').nth(1).expect("an id")));
    answers(&paula.get(WHOAMI), 401, "was revoked");
    let socket = site.socket("wide", "administrator");
    for path in ["/gantry/dashboard/link", "/gantry/dashboard/connect"] {
        answers(
            &http::request(socket.socket(), "POST", path, ""),
            403,
            "not available through a scoped socket",
        );
    }
}

fn the_dashboards_old_passwords_need_a_user(site: &Fixture) {
    let web = WebClient::new(site, 1, "127.0.1.4");
    let early = web.session(&json!({"User": "olga", "Password": PASSWORD}));
    answers(&web.bearing(&early).get(WHOAMI), 200, r#""Name":"root""#);
    let mut live = LiveStream::open(site, &early);
    site.admin();
    live.ends();
    answers(&web.bearing(&early).get(WHOAMI), 401, "log in first");
    site.cli(1).ok("user create olga --grant viewer --no-password");
    let olga = web.as_user("olga");
    answers(
        &olga.dashboard("POST", "/api/here/volumes/create", &json!({})),
        403,
        "olga may not create volume",
    );
    let guess = || web.dashboard("POST", "/session", &json!({"User": "otto", "Password": PASSWORD})).status;
    assert_eq!(guess(), 401);
    wait::until("guesses have to wait", WAIT_TIMEOUT, || match guess() {
        429 => Ok(()),
        status => Err(status.to_string()),
    });
}

fn a_deployment_in_the_dashboard_reads_nothing_of_the_host(site: &Fixture) {
    const FAILED: &str = r#"{"Type":"failed","#;
    const SUCCEEDED: &str = r#"{"Type":"succeeded"}"#;
    site.token("paula", "deployer,team=a");
    let web = WebClient::new(site, 1, "127.0.1.5");
    let (paula, admin) = (web.as_user("paula"), web.as_user("admin"));
    let deploy = |who: &WebClient<'_>, file: &str| {
        who.dashboard("POST", "/deploy", &json!({"Name": "shop", "Act": "up", "File": {"Text": file}})).body
    };
    let service = |more: &str| format!("services: {{web: {{image: '{IMAGE}', {more}}}}}\n");
    let [variables, other, context] =
        ["host.env", "host.yaml", "context"].map(|name| site.path(name).display().to_string());
    std::fs::write(&variables, "OF_HOST=sesame\n").expect("a file");
    std::fs::write(&other, service("environment: {OF_HOST: sesame}")).expect("a file");
    std::fs::create_dir_all(&context).expect("a folder");
    std::fs::write(format!("{context}/Dockerfile"), "FROM scratch\nCOPY . /\n").expect("a file");
    let placed = "deploy: {placement: {constraints: [node.hostname == node1]}}";
    let of_host = [
        (service(&format!("env_file: {variables}")), "no such file"),
        (service(&format!("label_file: ../../../../..{variables}")), "no such file"),
        (service(&format!("extends: {{file: {other}, service: web}}")), "no such file"),
        (format!("include: [{other}]"), "no such file"),
        (service("configs: [a]") + &format!("configs: {{a: {{file: {variables}}}}}"), "cannot be read"),
        (service("secrets: [a]") + &format!("secrets: {{a: {{file: {variables}}}}}"), "cannot be read"),
        (service("environment: {A: '${PATH:?}'}"), "PATH is required"),
        (format!("services: {{web: {{build: {context}}}}}"), &context),
        ("services: {web: {build: .}}".to_owned(), "the dashboard has no source code"),
        ("services: {web: {provider: {type: /bin/true}}}".to_owned(), "no executable"),
    ];
    for (file, reason) in &of_host {
        for who in [&paula, &admin] {
            has(&deploy(who, file), &[reason, FAILED]);
        }
    }
    for (file, reason) in [
        (service("privileged: true"), "the permission use,kind=privileged"),
        (service(&format!("volumes: ['/etc:/host'], {placed}")), "the permission use,kind=host-mount"),
    ] {
        has(&deploy(&paula, &file), &[reason, FAILED]);
    }
    assert_eq!(site.docker(1).ok("service ls -q"), "");
    has(&deploy(&paula, &service("")), &[SUCCEEDED]);
    let spec = || site.docker(1).ok("service inspect shop_web");
    has(&spec(), &[r#""gantry.team": "a""#]);

    // The file of a release is only the client's word, so a redeployment must not use it.
    let mut request = json!({"Generation": 1, "ReleaseSource": "api"});
    request["Services"]["web"]["Spec"]["TaskTemplate"]["ContainerSpec"] =
        json!({"Image": IMAGE, "Hostname": "admitted"});
    request["ReleaseFiles"]["Compose"]["Text"] =
        service("volumes: ['/etc:/host'], deploy: {labels: {team: a}}").into();
    answers(&paula.dashboard("POST", "/api/here/gantry/applications/shop/deploy", &request), 202, "");
    let redeploy = json!({"Name": "shop", "Act": "redeploy", "Release": 2});
    has(&admin.dashboard("POST", "/deploy", &redeploy).body, &[SUCCEEDED]);
    has(&spec(), &["admitted", r#""gantry.team": "a""#]);
    assert!(!spec().contains("/host"), "{}", spec());
}

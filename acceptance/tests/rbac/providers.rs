//! OpenID Connect with a certified provider from npm (`provider.mjs`). curl acts as the browser, except in
//! one Chromium test.

use crate::rbac::web::{DASHBOARD, WebClient, answers};
use crate::rbac::{Fixture, has, succeeds};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::docker::{self, CommandOutput};
use acceptance::http::{self, Response};
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, case, full};
use acceptance::{fixtures, wait};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};

pub const CASES: &[Case<Fixture>] = &[
    case("the_command_line_logs_in_at_a_provider", the_command_line_logs_in_at_a_provider),
    full("a_provider_takes_no_user_over", a_provider_takes_no_user_over),
    full("wrong_tokens_and_replays_give_no_session", wrong_tokens_and_replays_give_no_session),
    full(
        "a_browser_logs_in_at_a_provider_and_reads_refusals",
        a_browser_logs_in_at_a_provider_and_reads_refusals,
    ),
];

const PACKAGE: &str = "oidc-provider@9.17.0";
const ISSUER: &str = "https://127.0.0.1:4444";
const SECRET: &str = "s3cret+of:the/client";

/// An OpenID provider on the first node, registered in the cluster as `corp`.
struct Provider<'s> {
    site: &'s Fixture,
    web: WebClient<'s>,
    process: Child,
}

impl<'s> Provider<'s> {
    fn start(site: &'s Fixture, from: &'static str) -> Self {
        let tree = fixtures::npm("oidc-provider", &[PACKAGE]);
        let mut node = Command::new("node");
        node.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/rbac/provider.mjs"))
            .arg(tree)
            .arg(&site.1);
        node.stdout(Stdio::null());
        let web = WebClient::new(site, 1, from).with(&["--insecure"]);
        let provider = Self { site, web, process: site.spawn_on(1, node) };
        site.admin();
        wait::until("the provider listens", WAIT_TIMEOUT, || {
            site.connect_on(1, "127.0.0.1:4444").map_err(|error| error.to_string())
        });
        let line =
            format!("provider create corp {} --client-id gantry --client-secret-stdin", provider.flags());
        succeeds(&site.cli(1).with_input(&line, SECRET.as_bytes()));
        site.cli(1).ok("group create team-a --claim corp:a --grant viewer,label=team=a");
        provider
    }

    fn flags(&self) -> String {
        format!("--issuer {ISSUER} --cacert {}", self.site.1.join("ca.crt").display())
    }

    fn tell(&self, orders: &Value) {
        answers(&self.web.send("POST", &format!("{ISSUER}/control"), orders), 200, "");
    }

    /// Opens `url` with an empty cookie jar and returns the callback URL that the provider redirects to.
    fn browse(&self, url: &str) -> String {
        let jar = tempfile::NamedTempFile::new().expect("a file");
        let jar = jar.path().to_string_lossy();
        let browser = self.web.with(&["--cookie", &jar, "--cookie-jar", &jar, "--output", "/dev/null"]);
        let mut url = url.to_owned();
        while url.starts_with(ISSUER) {
            url = browser.send("GET", &url, &Value::Null).body;
        }
        has(&url, &["/callback?"]);
        url
    }

    /// Logs in at the provider and returns the callback payload that the dashboard page would send.
    fn come_back(&self, name: &str) -> Value {
        let begun = self.web.dashboard("POST", &format!("/session/providers/{name}"), &Value::Null).json();
        let url = self.browse(begun["URL"].as_str().expect("an address"));
        let code = url.split(['?', '&']).find_map(|pair| pair.strip_prefix("code=")).expect("a code");
        json!({"Ticket": begun["Ticket"], "State": begun["State"], "Code": code, "Issuer": ISSUER})
    }

    fn finish(&self, back: &Value) -> Response {
        self.web.dashboard("POST", "/session", &json!({"Return": back}))
    }

    fn log_in(&self, name: &str, orders: &Value) -> Response {
        self.tell(orders);
        self.finish(&self.come_back(name))
    }

    /// Runs `gantry login`. `deliver` passes the callback URL to the process.
    fn by_command(&self, deliver: impl FnOnce(&mut Child, &str)) -> CommandOutput {
        let mut command = self.site.cli(1).command(["login", "--cluster", "--provider", "corp"]);
        command.env_remove("DISPLAY").env_remove("WAYLAND_DISPLAY");
        let mut login = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("run gantry");
        let mut lines =
            BufReader::new(login.stdout.take().expect("its output")).lines().map_while(Result::ok);
        let url = lines.find(|line| line.contains(ISSUER)).expect("an address");
        deliver(&mut login, &self.browse(url.trim()));
        let answer = docker::answer(wait::finish(&mut login).expect("wait for gantry"));
        CommandOutput { out: lines.collect(), ..answer }
    }
}

impl Drop for Provider<'_> {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ended = self.process.kill();
        let _status = self.process.wait();
    }
}

fn person(subject: &str, name: &str) -> Value {
    json!({"sub": subject, "preferred_username": name, "groups": ["a", "other"]})
}

fn paste(login: &mut Child, url: &str) {
    writeln!(login.stdin.as_mut().expect("its input"), "{url}").expect("paste the address");
}

fn the_command_line_logs_in_at_a_provider(site: &Fixture) {
    let (provider, cli) = (Provider::start(site, "127.0.3.1"), site.cli(1));
    has(&cli.fails("provider create x --client-id x --issuer http://id.example").err, &["https"]);
    has(
        &cli.fails(&format!("provider create x --client-id x --issuer {ISSUER}/x")).err,
        &["read the configuration", "404"],
    );
    let distrusted = format!("--issuer {ISSUER} --cacert {}", site.1.join("alice.crt").display());
    has(&cli.fails(&format!("provider create x --client-id x {distrusted}")).err, &["certificate"]);
    has(&cli.ok("provider ls"), &["corp", "profile email groups"]);
    assert!(!cli.ok("provider inspect corp").contains("s3cret"));

    provider.tell(&json!({"account": person("1", "carol")}));
    let answer = provider.by_command(|_, url| {
        let (address, path) = url.trim_start_matches("http://").split_once('/').expect("a path");
        let get = |path: &str| {
            let (mut stream, mut page) =
                (std::net::TcpStream::connect(address).expect("reach gantry"), String::new());
            stream.write_all(format!("GET /{path} HTTP/1.1\r\n\r\n").as_bytes()).expect("send a request");
            stream.read_to_string(&mut page).map(|_| page).expect("read the page")
        };
        has(&get("callback?code=mine&state=guessed"), &["404"]);
        has(&get(path), &["200 OK"]);
    });
    has(&answer.out, &["Logged in as carol"]);
    has(&cli.ok("whoami"), &["carol", "team-a"]);
    cli.ok("logout --cluster");

    // Keep the client secret, rotate the signing keys, and give the account a new username and no groups.
    cli.ok("provider update corp --scope profile,groups");
    cli.ok("user update carol --grant-add read,kind=node");
    provider.tell(&json!({"algorithm": "ES256", "account": {"sub": "1", "preferred_username": "admin"}}));
    has(&provider.by_command(paste).out, &["Logged in as carol"]);
    let own = cli.ok("whoami");
    assert!(own.contains("read,kind=node") && !own.contains("team-a"), "{own}");
    cli.ok("logout --cluster");
    provider.tell(&json!({}));
    has(&provider.by_command(paste).err, &["denied the login: not today"]);
    cli.ok("provider rm corp");
    assert_eq!(cli.ok("user ls -q"), "admin");
    assert!(!(site.daemon_log(1) + &cli.ok("audit --format json")).contains("s3cret"));
}

fn a_provider_takes_no_user_over(site: &Fixture) {
    let (provider, cli) = (Provider::start(site, "127.0.3.2"), site.cli(1));
    let log_in = |name: &str, account: Value| provider.log_in(name, &json!({"account": account}));
    answers(&log_in("corp", person("1", "carol")), 200, "gantry_");
    for name in ["admin", "Admin", "carol"] {
        answers(&log_in("corp", person("2", name)), 403, "belongs to another user");
    }
    answers(&log_in("corp", person("2", "root")), 403, "the root account on each node");
    answers(&log_in("corp", person("2", "boss@corp.example")), 403, "not verified");
    cli.ok(&format!("provider create other {} --client-id public", provider.flags()));
    answers(&log_in("other", person("1", "carol")), 403, "belongs to another user");
    cli.ok("provider update other --name-claim email");
    let mail = |is_verified| json!({"sub": "3", "email": "dan@corp.example", "email_verified": is_verified});
    answers(&log_in("other", mail(false)), 403, "not verified");
    answers(&log_in("other", mail(true)), 200, "gantry_");
    cli.ok("user update carol --disable");
    answers(&log_in("corp", person("1", "carol")), 403, "is disabled");
    assert_eq!(cli.ok("user ls -q"), "admin\ncarol\ndan@corp.example");
    provider.web.has_left(&["carol login dashboard done", "login dashboard refused"]);
}

fn wrong_tokens_and_replays_give_no_session(site: &Fixture) {
    let provider = Provider::start(site, "127.0.3.3");
    let account = person("1", "carol");
    for (twist, reason) in [
        (json!({"aud": "public"}), "for a different audience"),
        (json!({"aud": ["gantry", "public"]}), "for a different audience"),
        (json!({"azp": "public"}), "for a different audience"),
        (json!({"iss": "https://id.example"}), "unexpected issuer"),
        (json!({"exp": 1_000_000_000}), "has expired"),
        (json!({"nbf": 9_000_000_000u64}), "not valid yet"),
        (json!({"nonce": "old"}), "belongs to another login"),
        (json!({"sub": "2"}), "claims for another user"),
    ] {
        answers(&provider.log_in("corp", &json!({"account": account, "twist": twist})), 401, reason);
    }
    for (fault, status, reason) in [
        ("unsigned", 401, "not signed"),
        ("forged", 401, "not signed"),
        ("endless", 502, "length limit"),
        ("hangs", 502, "no response within"),
    ] {
        answers(&provider.log_in("corp", &json!({"account": account, "fault": fault})), status, reason);
    }
    provider.tell(&json!({"account": account, "twist": {"aud": ["gantry", "public"], "azp": "gantry"}}));
    let (own, other) = (provider.come_back("corp"), provider.come_back("corp"));
    let with = |name: &str, value: &Value| {
        let mut back = own.clone();
        back[name] = value.clone();
        provider.finish(&back)
    };
    answers(&with("State", &other["State"]), 401, "log in again");
    answers(&with("Code", &other["Code"]), 401, "invalid_grant");
    answers(&with("Issuer", &json!("https://id.example")), 401, "not come from the provider corp");
    assert_eq!(site.cli(1).ok("user ls -q"), "admin");
    answers(&provider.finish(&own), 200, "gantry_");
    answers(&provider.finish(&own), 401, "log in again");

    for algorithm in ["RS384", "RS512", "PS256", "ES384", "EdDSA"] {
        answers(
            &provider.log_in("corp", &json!({"account": account, "algorithm": algorithm})),
            200,
            "gantry_",
        );
    }
    let begin = |socket: &Path, redirect: &str| {
        http::request(
            socket,
            "POST",
            "/gantry/login/begin",
            &json!({"Provider": "corp", "RedirectURI": redirect}).to_string(),
        )
    };
    answers(&begin(site.docker(1).socket(), "https://evil.example/callback"), 400, "RedirectURI");
    answers(
        &begin(site.socket("wide", "administrator").socket(), "http://127.0.0.1:1/"),
        403,
        "scoped socket",
    );
}

fn a_browser_logs_in_at_a_provider_and_reads_refusals(site: &Fixture) {
    let provider = Provider::start(site, "127.0.3.4");
    provider.tell(&json!({"account": person("1", "carol")}));
    for team in ["a", "b"] {
        site.docker(1).ok(&format!(
            "service create -d --no-resolve-image --replicas 0 --name of-{team} --label team={team} {IMAGE}"
        ));
    }
    let mut node = Command::new("node");
    node.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/serve/dashboard/web/test/browser.mjs"))
        .args(["provider", DASHBOARD]);
    node.stdout(Stdio::piped()).stderr(Stdio::piped());
    succeeds(&docker::answer(wait::finish(&mut site.spawn_on(1, node)).expect("run node")));
}

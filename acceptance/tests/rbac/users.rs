//! Users on the Unix socket and over TLS: logins, session expiry and revocation, partitioned nodes and the
//! audit log.

use crate::rbac::{Fixture, PASSWORD, has, refused, shows, succeeds, tls_flags};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::docker::{self, CommandOutput, Docker};
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, case, full};
use acceptance::{http, wait};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Stdio};

pub const CASES: &[Case<Fixture>] = &[
    full("without users all is as before, and with them certificates and accounts are users", first_user),
    case("a user logs in at any manager, has its groups' rights, and can ask for them", sessions),
    case("an invitation creates one user, while it and its inviter are valid", invitations),
    case("a password login needs a one-time code, which works once and cannot be guessed", one_time_codes),
    full("an ended session, an expired token and a lost right end their streams", ends),
    full("guessed passwords are slowed down, also when many come at once", guesses),
    full("two administrators who remove each other leave one", last_administrator),
    full("a worker that is cut off and restarted keeps the rules, and has no password", cut_off),
    case("the audit log has what was done and refused on all nodes, and no secret", audit),
];

/// Runs a client in a node's network namespace against its TLS API.
fn over_tls(
    site: &Fixture,
    number: usize,
    client: &Docker,
    certificate: Option<&str>,
    line: &str,
) -> CommandOutput {
    let mut command = client.command(tls_flags(&site.1, certificate));
    command.args(line.split(' ')).stdout(Stdio::piped()).stderr(Stdio::piped());
    docker::answer(wait::finish(&mut site.spawn_on(number, command)).expect("a client"))
}

/// Runs a command as the `nobody` account, with temporary access to the socket.
fn as_nobody(site: &Fixture, line: &str) -> CommandOutput {
    let socket = site.docker(1).socket();
    let mode = std::fs::metadata(socket).expect("the socket").permissions();
    std::fs::set_permissions(socket, std::fs::Permissions::from_mode(0o666)).expect("a mode");
    let mut command = site.docker(1).with("DOCKER_CONFIG", "/nonexistent").command(line.split(' '));
    let answer = wait::output(command.uid(65534).gid(65534).current_dir("/"));
    std::fs::set_permissions(socket, mode).expect("a mode");
    docker::answer(answer.expect("a client"))
}

fn first_user(site: &Fixture) {
    let (docker, privileged) = (site.docker(1), format!("create --privileged {IMAGE}"));
    let tls = |certificate, line: &str| over_tls(site, 1, docker, certificate, line);
    succeeds(&tls(Some("stranger"), &privileged));
    succeeds(&as_nobody(site, &privileged));
    assert!(!tls(None, "version").out.contains("Server"), "the handshake needs a certificate");
    has(&site.cli(1).fails("user create alice --grant viewer").err, &["needs an administrator first"]);

    let mut command = docker.command(tls_flags(&site.1, Some("stranger")));
    command.args(["events", "--since", "1h", "--format", "here"]).stdout(Stdio::piped());
    let mut events = site.spawn_on(1, command);
    BufReader::new(events.stdout.as_mut().expect("a pipe")).read_line(&mut String::new()).expect("an event");
    let token = site.token("alice", "viewer");
    wait::finish(&mut events).expect("the stream of who was root has ended");
    assert_eq!(tls(Some("alice"), "ps -aq").out.lines().count(), 2);
    has(
        &tls(Some("alice"), &privileged).err,
        &["alice may not create container", "An administrator (admin) can grant it"],
    );
    has(&tls(Some("stranger"), "ps").err, &["user stranger does not exist in the cluster"]);
    has(&tls(None, "ps").err, &["requires a client certificate or a token"]);
    succeeds(&over_tls(site, 2, &site.stock(2, &token), None, "ps"));
    has(&as_nobody(site, "ps").err, &["user nobody does not exist in the cluster"]);
    site.cli(1).ok("user create nobody --grant viewer");
    succeeds(&as_nobody(site, "ps"));
    has(&as_nobody(site, &privileged).err, &["nobody may not create container"]);
    docker.ok(&privileged);
}

fn login(client: &Docker, user: &str, password: &str) -> CommandOutput {
    client.with_input(&format!("login --cluster -u {user} --password-stdin"), password.as_bytes())
}

/// Returns a Gantry client that stores its session in `dir`.
fn client_with_config(site: &Fixture, number: usize, dir: &tempfile::TempDir) -> Docker {
    site.cli(number).with("DOCKER_CONFIG", dir.path().to_string_lossy())
}

fn sessions(site: &Fixture) {
    let (root, dir) = (site.cli(1), tempfile::tempdir().expect("a folder"));
    site.token("alice", "");
    root.ok("role create restarter --grant read,operate,kind=container");
    root.ok("group create shop --grant restarter,label=team=a");
    root.ok("user update alice --group-add shop");
    has(&root.ok("group ls"), &["shop", "restarter,label=team=a", "alice"]);
    has(&root.fails("role rm restarter").err, &["role restarter: it is still granted to group shop"]);
    has(
        &root.fails("user update alice --grant-rm viewer").err,
        &["cannot remove grant viewer because that grant is not assigned"],
    );
    site.docker(2).ok(&format!("create --name own -l team=a {IMAGE}"));
    site.docker(2).ok(&format!("create --name other {IMAGE}"));
    site.settle();

    let alice = client_with_config(site, 2, &dir);
    has(&login(&alice, "alice", PASSWORD).out, &["Logged in as alice until"]);
    let mode =
        std::fs::metadata(dir.path().join("gantry-sessions.json")).expect("the session").permissions().mode();
    assert_eq!(mode & 0o077, 0);
    has(&alice.ok("whoami"), &["alice", "session", "shop", "restarter,label=team=a"]);
    alice.ok("start own");
    refused(&alice, "start other", "operate,kind=container,name=other");
    assert_eq!(alice.ok("can-i operate container own"), "yes");
    has(
        &alice.fails("can-i operate container other").out,
        &["no: alice may not", "gantry user update alice --grant-add"],
    );
    assert_eq!(root.ok("can-i operate container -l team=a --as alice"), "yes");
    refused(&alice, "user update alice --grant-add administrator", "read,kind=rights");

    // A token cannot create further tokens or exceed its scope.
    let narrow = site.cli(2).with("GANTRY_TOKEN", alice.ok("token create --only read --expires 1h"));
    has(&narrow.fails("stop own").err, &["The token's scope does not include this permission"]);
    has(&narrow.fails("token create").err, &["cannot create a token"]);
    assert_eq!(alice.ok("token ls -q").lines().count(), 3);
    assert_eq!(narrow.ok("token ls -q").lines().count(), 1);

    has(
        &alice.with_input("user passwd --password-stdin", b"wrong one\nanother password").err,
        &["incorrect username or password"],
    );
    succeeds(
        &alice.with_input("user passwd --password-stdin", format!("{PASSWORD}\nanother password").as_bytes()),
    );
    has(&alice.fails("ps").err, &["session is unknown", "gantry login --cluster"]);
    succeeds(&login(&alice, "alice", "another password"));
    has(&alice.ok("logout --cluster"), &["Logged out"]);
    assert!(!root.ok("token ls").contains("session"));
}

/// Spawns a command that follows a log and waits for the first line of output.
fn following(client: &Docker, line: &str) -> Child {
    let mut child = client.spawn(line);
    let mut first = String::new();
    BufReader::new(child.stdout.as_mut().expect("a pipe")).read_line(&mut first).expect("a line");
    assert_eq!(first, "here\n", "{line}");
    child
}

fn ends(site: &Fixture) {
    let root = site.cli(1);
    let script = ["busybox", "sh", "-c", "echo 'echo here; busybox sleep 600' > /script; . /script"];
    site.docker(2).ok_args(&[&["run", "-d", "--name", "box", IMAGE][..], &script].concat());
    let alice = root.with("GANTRY_TOKEN", site.token("alice", "operator"));
    shows(site.docker(2), "logs box", "here");
    let bob = site.stock(2, &site.token("bob", "viewer"));
    site.socket("s", "read,logs");
    let mut streams = [
        following(&alice, "--node node2 exec box busybox sh /script"),
        following(&bob, "logs -f box"),
        following(&site.socket_on(2, "s"), "logs -f box"),
    ];
    for (at, line) in
        ["token rm --user alice", "user update bob --grant-rm viewer --grant-add read", "socket rm s"]
            .iter()
            .enumerate()
    {
        assert!(
            streams[at..].iter_mut().all(|stream| stream.try_wait().expect("a client").is_none()),
            "before {line}"
        );
        root.ok(line);
        wait::until(line, WAIT_TIMEOUT, || {
            wait::that(streams[at].try_wait().expect("a client").is_some(), "its stream goes on")
        });
    }
    let brief = root.with("GANTRY_TOKEN", root.ok("token create --user alice --expires 2s"));
    // The stream must end whether or not it started before the token expired.
    wait::finish(&mut brief.spawn("events")).expect("an end");
    has(&brief.fails("ps").err, &["has expired"]);
    root.ok("user update bob --disable");
    shows(&bob, "ps", "user bob is disabled");
}

fn guesses(site: &Fixture) {
    let token = site.token("alice", "viewer");
    site.settle();
    let socket = site.docker(3).socket();
    let guess = |password: &str| {
        http::request(
            socket,
            "POST",
            "/gantry/login",
            &json!({"User": "alice", "Password": password}).to_string(),
        )
    };
    let statuses: Vec<u16> = std::thread::scope(|scope| {
        let all: Vec<_> =
            (0..30).map(|number| scope.spawn(move || guess(&format!("guess {number}")).status)).collect();
        all.into_iter().map(|one| one.join().expect("a guess")).collect()
    });
    let looked_at = statuses.iter().filter(|status| **status == 401).count();
    assert!(
        (5..=8).contains(&looked_at) && statuses.iter().all(|status| [401, 429].contains(status)),
        "{statuses:?}"
    );
    site.cli(3).with("GANTRY_TOKEN", &token).ok("ps");
    wait::until("the right password works again", WAIT_TIMEOUT, || {
        wait::that(guess(PASSWORD).status == 200, "not yet")
    });
    let begun = std::time::Instant::now();
    has(&site.cli(3).with("GANTRY_TOKEN", format!("{token}x")).fails("ps").err, &["unknown"]);
    assert!(begun.elapsed().as_millis() >= 1000, "a wrong token takes a second");
}

fn last_administrator(site: &Fixture) {
    let tokens = ["one", "two"].map(|name| site.token(name, "administrator"));
    site.cli(1).ok("user rm admin");
    let clients = [0, 1].map(|at| site.cli(at + 2).with("GANTRY_TOKEN", &tokens[at]));
    let remove = |at: usize, other: &str| clients[at].try_run(["user", "rm", other]).code;
    let codes = std::thread::scope(|scope| {
        [scope.spawn(|| remove(0, "two")), scope.spawn(|| remove(1, "one"))]
            .map(|one| one.join().expect("a client"))
    });
    assert_eq!(codes.iter().filter(|code| **code == 0).count(), 1);
    let last = site.cli(1).ok("user ls -q");
    for line in [
        format!("user rm {last}"),
        format!("user update {last} --disable"),
        format!("user update {last} --grant-rm administrator"),
    ] {
        has(&site.cli(1).fails(&line).err, &["is the last administrator"]);
    }
}

fn cut_off(site: &Fixture) {
    let token = site.token("alice", "viewer");
    site.socket("a", "all,label=team=a");
    site.docker(1).ok("node demote node3");
    shows(site.docker(3), "info -f {{.Swarm.ControlAvailable}}", "false");
    let (alice, team) = (site.stock(3, &token), site.socket_on(3, "a"));
    shows(&alice, "ps", "CONTAINER ID");
    has(&login(&site.cli(3), "alice", PASSWORD).err, &["cannot verify passwords"]);
    site.settle();
    site.playground().set_link(3, false).expect("a link");
    site.kill_daemon(3);
    site.start_daemon(3);
    site.socket_on(3, "a");
    team.ok(&format!("run -d --name own {IMAGE}"));
    refused(&team, &format!("create --privileged {IMAGE}"), "use,kind=privileged");
    assert_eq!(alice.ok("ps --format {{.Names}}"), "own");
    refused(&alice, "kill own", "operate,kind=container");
    has(&over_tls(site, 3, site.docker(3), Some("stranger"), "ps").err, &["user stranger does not exist"]);
    site.cli(1).ok("token rm --user alice");
    site.playground().set_link(3, true).expect("a link");
    shows(&alice, "ps", "unknown");

    // After leaving the cluster, the node has no access rules and must fail closed.
    site.docker(3).ok("swarm leave");
    has(&over_tls(site, 3, site.docker(3), Some("stranger"), "ps").err, &["had access control enabled"]);
    has(&team.fails("ps").err, &["had access control enabled"]);
    site.docker(3).ok("ps");
}

fn audit(site: &Fixture) {
    let since = jiff::Timestamp::now();
    let token = site.token("alice", "deployer,label=team=a");
    let alice = site.cli(1).with("GANTRY_TOKEN", &token);
    succeeds(&alice.with_input("secret create key -", b"hidden-secret"));
    alice.ok(&format!("--node node2 run -d --name box -e PASS=hidden-variable {IMAGE}"));
    alice.ok("--node node2 exec box busybox echo hidden-argument");
    alice.fails(&format!("create --privileged {IMAGE}"));
    alice.ok("volume create resize");
    alice.ok("volume rm resize");
    http::request_with(
        alice.socket(),
        &format!("Authorization: Bearer {token}\r\n"),
        "GET",
        "/images/sample:1/get",
        "",
    );
    over_tls(site, 2, site.docker(2), Some("stranger"), "ps");
    let dir = tempfile::tempdir().expect("a folder");
    login(&client_with_config(site, 1, &dir), "hidden-mistake", "hidden-guess");
    refused(&alice, "audit", "read,kind=audit");
    // A request is audited even if the daemon dies while handling it.
    site.docker(2).ok_args(&["run", "-d", "--name", "deaf", "-l", "team=a", "--stop-signal", "CONT", IMAGE]);
    let mut stop = alice.spawn("--node node2 stop -t 600 deaf");
    shows(&site.cli(2), "audit --local --filter outcome=begun --filter name=deaf", "operate container deaf");
    site.kill_daemon(2);
    wait::finish(&mut stop).expect("an end");
    site.start_daemon(2);

    let line = format!(
        "audit --since {since} --format {{{{.Node}}}}|{{{{.User}}}}|{{{{.Verb}}}}|{{{{.Kind}}}}|{{{{.Name}}}}|{{{{.Outcome}}}}"
    );
    shows(&site.cli(3), &line, "node2|alice|operate|container|deaf|begun");
    has(
        &site.cli(3).ok(&line),
        &[
            "node1|root|create|user|alice|done",
            "node1|alice|create|secret|key|done",
            "node2|alice|create|container|box|done",
            "node2|alice|exec|container|box|done",
            "node1|alice|use|privileged|mode|refused",
            "node1|alice|delete|volume|resize|done",
            "node1|alice|use|image|sample:1|done",
            "node2|stranger||||refused",
            "node1||login|||refused",
        ],
    );
    has(
        &site.cli(1).ok("audit --since 1d --filter kind=rights --filter name=alice"),
        &["alice deployer,label=team=a"],
    );
    let first =
        site.cli(1).ok(&format!("audit --since {since} --user alice --filter name=box --format json"));
    let first: Value = serde_json::from_str(first.lines().next().expect("a line")).expect("JSON");
    has(&first.to_string(), &["\"By\":\"token ", "uid=0,pid=", " at node1", "POST /containers/create"]);
    for number in 1..=3 {
        let files = site.playground().node(number).expect("a node").data.join("audit/audit.log");
        let all = std::fs::read_to_string(files).unwrap_or_default() + &site.daemon_log(number);
        assert!(
            !["hidden-", PASSWORD, &token[20..], "argon2"].iter().any(|secret| all.contains(secret)),
            "{all}"
        );
    }
    let shown = site.cli(1).ok("user inspect alice")
        + &site.docker(1).get("gantry/tokens").expect("tokens").to_string();
    assert!(!shown.contains("Hash") && !shown.contains("argon2"), "{shown}");
}

/// Returns a client that has no session yet.
fn newcomer(site: &Fixture, name: &str) -> Docker {
    Docker::new(site.docker(1).socket(), &site.path(name)).by(acceptance::nodes::gantry())
}

fn invitations(site: &Fixture) {
    has(&site.cli(1).fails("user invitation create --grant viewer").err, &["needs an administrator first"]);
    let (token, viewer) = (site.user("boss", "administrator"), site.user("vic", "viewer"));
    has(&token.fails("user invitation create --grant viewer").err, &["Log in first"]);
    let boss = newcomer(site, "boss");
    succeeds(&boss.with_input("login --cluster -u boss --password-stdin", PASSWORD.as_bytes()));
    let invite = |flags: &str| boss.ok(&format!("user invitation create --grant viewer {flags}"));
    let accept = |link: &str, name: &str| {
        let line = format!("user invitation accept --password-stdin {link} {name}");
        newcomer(site, name).with_input(&line, PASSWORD.as_bytes())
    };
    has(&viewer.fails("user invitation create --grant viewer").err, &["permission denied"]);
    let (link, short, revoked, orphaned) =
        (invite("--url https://a.test/"), invite("--expires 1s"), invite(""), invite(""));
    boss.ok(&format!("user invitation rm {}", &revoked[..12]));

    ["Vic", "nobody", "uid-7"].iter().for_each(|name| has(&accept(&link, name).err, &["is taken"]));
    has(&accept(&link, "root").err, &["reserved"]);
    let accepted = std::thread::scope(|scope| {
        let tries = ["one", "two"].map(|name| (name, newcomer(site, name))).map(|(name, client)| {
            let line = format!("user invitation accept --password-stdin {link} {name}");
            scope.spawn(move || (client.with_input(&line, PASSWORD.as_bytes()).code == 0).then_some(client))
        });
        Vec::from_iter(tries.into_iter().filter_map(|it| it.join().expect("a client")))
    });
    assert_eq!(accepted.len(), 1);
    has(&accepted[0].ok("whoami"), &["viewer"]);

    wait::until("an invitation expires", WAIT_TIMEOUT, || {
        let open = boss.ok("user invitation ls -q");
        wait::that(open == orphaned[..12], open)
    });
    let forged = format!("{}_other", &orphaned[..12]);
    [&link, &short, &revoked, &forged]
        .iter()
        .for_each(|it| has(&accept(it, "late").err, &["Ask for a new one"]));
    site.cli(1).ok("user update boss --disable");
    site.cli(1).ok("user update boss --enable");
    has(&accept(&orphaned, "late").err, &["Ask for a new one"]);
    assert!(!site.cli(1).ok("audit --format json").contains(&orphaned[13..]));
}

fn one_time_codes(site: &Fixture) {
    let (bob, secret) = (site.user("bob", "viewer"), [7; 20]);
    let step = jiff::Timestamp::now().as_second() / 30;
    let code = |step: i64| {
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &secret);
        let tag = ring::hmac::sign(&key, &step.to_be_bytes());
        let bytes = tag.as_ref()[usize::from(tag.as_ref()[19] & 15)..].first_chunk().expect("four bytes");
        format!("{:06}", (u32::from_be_bytes(*bytes) & 0x7fff_ffff) % 1_000_000)
    };
    let with_code = |client: &Docker, line: &str, code: &str| {
        client.with_input(&format!("{line} --password-stdin"), format!("{PASSWORD}\n{code}\n").as_bytes())
    };
    let log_in = |code: &str| with_code(&newcomer(site, "bob"), "login --cluster -u bob", code);
    let body = json!({"Password": PASSWORD, "Secret": data_encoding::BASE32_NOPAD.encode(&secret), "Code": code(step)});
    let enable = |user: &str| {
        let header =
            format!("Authorization: Bearer {}\r\n", site.cli(1).ok(&format!("token create --user {user}")));
        http::request_with(
            site.docker(1).socket(),
            &header,
            "POST",
            "/gantry/users/bob/totp",
            &body.to_string(),
        )
    };
    assert_eq!(enable("admin").status, 403);
    let recovery: Vec<String> = serde_json::from_value(enable("bob").json()).expect("recovery codes");
    has(&log_in("").err, &["a one-time code is required"]);
    has(&log_in(&code(step)).err, &["already used"]);
    succeeds(&log_in(&code(step + 1)));
    succeeds(&log_in(&recovery[0]));
    has(&log_in(&recovery[0]).err, &["already used"]);
    has(&with_code(&bob, "user passwd --remove", "").err, &["turn off one-time codes first"]);
    has(&with_code(&bob, "user totp disable", "123").err, &["incorrect"]);
    assert!((0..10).any(|_| log_in("123").err.contains("too many wrong")));
    succeeds(&log_in(&recovery[1]));
    has(&site.cli(1).ok("audit --format json"), &["right password, wrong one-time code", "recovery code"]);

    site.cli(1).ok("user totp disable bob");
    succeeds(&log_in(""));
}

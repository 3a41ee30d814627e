//! What runs after rollbacks, failures and unrelated commits, and where variables go.

use super::{COMPOSE_FILE, DOCKERFILE, Fixture, environment};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::suite::{Case, case, full};
use acceptance::wait;

pub const CASES: &[Case<Fixture>] = &[
    case("a rollback holds when a variable changes, and a failed commit raises an alert", rollback),
    full("a rollback cancels the build that would undo it", rollback_during_build),
    full("a repository that stays unreachable raises an alert", unreachable),
    full("a commit for another part of a monorepo changes nothing", monorepo),
    full("variables are an env_file, and a secret one reaches only the container", variables),
];

fn await_alert(it: &Fixture, name: &str, is_raised: bool) {
    wait::until(&format!("alert {name} is raised: {is_raised}"), WAIT_TIMEOUT * 3, || {
        let alerts = it.cli().ok("alert ls");
        wait::that(alerts.contains(name) == is_raised, alerts)
    });
}

fn rollback(it: &Fixture) {
    let cli = it.cli();
    let good =
        it.commit(&[("compose.yaml", &COMPOSE_FILE.replace("build: .", "build: .\n    env_file: .env"))]);
    cli.ok(&format!("git add --poll 1s shop {}", it.url));
    let bad = it.commit(&[("page", "bad")]);
    it.await_state(&bad, "deployed");
    cli.ok("rollback -p shop");
    assert_eq!(it.await_state(&bad, "rolled-back")["DeployedCommit"], good.as_str());
    cli.ok("git update --env COLOR=red shop");
    assert!(it.page() == "one" && environment(&cli, "shop_web").contains("COLOR=red"));
    assert_eq!(
        cli.ok("git ls --format {{.State}}:{{.DeployedCommit}}"),
        format!("rolled-back:{}", &good[..12])
    );
    cli.ok("git redeploy shop");
    assert_eq!(it.page(), "bad");

    let dockerfile = DOCKERFILE.replace("FROM base AS test", "RUN echo no package; false\nFROM base AS test");
    let log = it.await_failure(&it.commit(&[("Dockerfile", &dockerfile)]));
    assert!(log.contains("the stage base of service web failed"), "{log}");
    await_alert(it, "GitDeploymentFailed", true);
    it.await_state(&it.commit(&[("Dockerfile", DOCKERFILE), ("page", "fixed")]), "deployed");
    let history = cli.ok("git history shop");
    let failed = history.lines().find(|it| it.contains("failed")).and_then(|it| it.split(' ').next());
    assert_eq!(cli.ok(&format!("git logs shop {}", failed.expect("a failed deployment"))), log);
    await_alert(it, "GitDeploymentFailed", false);
}

fn rollback_during_build(it: &Fixture) {
    let cli = it.cli();
    cli.ok(&format!("git add --poll 1s shop {}", it.url));
    // The tests run for as long as their connection is open, if there is one.
    let gate = std::net::TcpListener::bind((it.nodes.outside_address(), 0)).expect("listen");
    gate.set_nonblocking(true).expect("configure the listener");
    let dockerfile = DOCKERFILE.replace("RUN ", "ARG GATE\nRUN nc $GATE; ");
    let file = COMPOSE_FILE.replace("build: .", "build: {args: [GATE]}");
    let bad = it.commit(&[("Dockerfile", &dockerfile), ("compose.yaml", &file), ("page", "bad")]);
    it.await_state(&bad, "deployed");
    let address = gate.local_addr().expect("an address");
    cli.ok_args(&[
        "git",
        "update",
        "-d",
        "--env",
        &format!("GATE={} {}", address.ip(), address.port()),
        "shop",
    ]);
    let _open = wait::until("the tests start", WAIT_TIMEOUT, || gate.accept().map_err(|e| e.to_string()));
    cli.ok("rollback -p shop");
    it.await_state(&bad, "rolled-back");
    assert!(cli.ok("git logs shop").contains("canceled by a rollback") && it.page() == "one");
}

fn unreachable(it: &Fixture) {
    it.cli().ok(&format!("git add --poll 1s shop {}", it.url));
    it.git("branch --move other");
    await_alert(it, "GitRepositoryFails", true);
    it.git("branch --move main");
    await_alert(it, "GitRepositoryFails", false);
}

fn monorepo(it: &Fixture) {
    let cli = it.cli();
    let file = |build: &str| {
        format!(
            "services:\n  web: {{build: {build}, ports: ['8080:80']}}\n  worker: {{image: 'sample:1', command: sleep 600}}"
        )
    };
    it.commit(&[("a/compose.yaml", &file(".")), ("a/Dockerfile", DOCKERFILE), ("a/page", "a")]);
    cli.ok(&format!("git add --poll 1s --directory a shop {}", it.url));
    let is_left_alone = |content: &str| {
        cli.ok("compose -p shop stop worker");
        let state = || ["releases -p shop -q", "ps -q"].map(|line| cli.ok(line));
        let before = state();
        let running =
            it.await_state(&it.commit(&[("b/page", content)]), "unchanged")["DeployedCommit"].take();
        assert_eq!((state(), running), (before, it.git("rev-parse HEAD^").into()));
    };
    cli.ok("builder prune --all --force");
    is_left_alone("without the build cache");

    let commit = it.commit(&[("a/compose.yaml", &file(".."))]);
    it.await_state(&commit, "deployed");
    wait::until("the old container has stopped", WAIT_TIMEOUT, || {
        wait::that(cli.ok("ps -q").lines().count() == 2, "")
    });
    is_left_alone("in the build context");
    it.await_state(&it.commit(&[("page", "outside the directory")]), "deployed");
    assert_eq!(it.page(), "outside the directory");

    // The rollback of a commit that has failed halfway holds too.
    let broken = file("..").replace("sleep 600", "'false', restart: always");
    it.await_failure(&it.commit(&[("a/compose.yaml", &broken), ("page", "bad")]));
    cli.ok("rollback -p shop");
    let unrelated = it.commit(&[("b/page", "after the rollback")]);
    it.await_state(&unrelated, "rolled-back");
    assert_eq!(it.page(), "outside the directory");
    let fixed = it.commit(&[("a/compose.yaml", &file(".."))]);
    it.await_state(&fixed, "deployed");
    cli.ok("compose -p shop down");
    it.await_state(&fixed, "replaced");
}

fn variables(it: &Fixture) {
    const SECRET: &str = "hunter2$x";
    let cli = it.cli();
    let file = "services: {web: {build: ., env_file: .env, environment: {URL: 'db://${KEY:?}@db'}}}";
    let dockerfile = DOCKERFILE.replace("EXPOSE", "COPY . /context\nEXPOSE");
    it.commit(&[("compose.yaml", file), ("Dockerfile", &dockerfile)]);
    cli.with("KEY", SECRET.to_owned())
        .ok(&format!("git add --poll 0 -e COLOR=red --secret-env KEY shop {}", it.url));
    let script = "echo $COLOR $KEY $URL; test ! -e /context/.env";
    let expected = format!("red {SECRET} db://{SECRET}@db");
    assert_eq!(cli.ok_args(&["compose", "-p", "shop", "exec", "-T", "web", "sh", "-c", script]), expected);
    // The checkout lacks the variables.
    for dir in ["repositories", "repositories/shop"] {
        let name: &[&str] = if dir == "repositories" { &["-p", "shop"] } else { &[] };
        let mut run = cli.command([&["compose"], name, &["run", "--rm", "web", "sh", "-c", script]].concat());
        assert_eq!(wait::stdout(run.current_dir(it.nodes.path(dir))).trim(), expected);
    }
    let mut list = cli.command(["compose", "ps", "--services"]);
    assert_eq!(wait::stdout(list.current_dir(it.nodes.path("repositories/shop"))).trim(), "web");
    let mut up = cli.command(["up", "--dry-run", "--env-file", "/dev/null", "-f", "-", "-p", "shop"]);
    let input = it.nodes.path("other.yaml");
    std::fs::write(&input, "services: {web: {image: 'sample:1'}}").expect("write a file");
    let output =
        wait::output(up.stdin(std::fs::File::open(input).expect("open a file"))).expect("run gantry");
    assert!(format!("{output:?}").contains("shop is deployed from Git"), "{output:?}");

    cli.ok("git update --secret-env KEY=changed shop");
    assert_eq!(
        cli.ok_args(&["compose", "-p", "shop", "exec", "-T", "web", "sh", "-c", "echo $KEY"]),
        "changed"
    );
    cli.ok(&format!("git update --secret-env KEY={SECRET} shop"));
    for (keys, expected) in [
        ("command: [echo, $KEY]", "services.web.command: the variable KEY is secret"),
        ("environment: [KEY], command: sh -c 'echo $$KEY; false', restart: always", "web | REDACTED"),
        ("command: 'false', restart: always", "nothing uses the variable COLOR"),
    ] {
        it.commit(&[("compose.yaml", &format!("services: {{web: {{build: ., {keys}}}}}"))]);
        let error = cli.fails("git redeploy shop").err;
        assert!(error.contains(expected) && !error.contains(SECRET), "{error}");
    }
    let stored = cli.ok("resource inspect git-repository shop");
    assert!(
        stored.contains("\"History\"") && !stored.contains("\"Inputs\"") && !stored.contains("\"Sources\""),
        "{stored}"
    );
    let files = cli.get("gantry/applications/shop/releases/1/files").expect("the files").to_string();
    let lines = [
        "resource inspect git-repository shop",
        "resource inspect release shop.release-1",
        "service inspect shop_web",
        "audit",
    ];
    for text in lines.map(|line| cli.ok(line)).into_iter().chain([files, it.nodes.daemon_log(1)]) {
        assert!(!text.contains(SECRET), "{text}");
    }
}

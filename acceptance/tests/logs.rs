//! The logs of services: they outlive their containers, and the nodes search them.

use acceptance::cluster::{WAIT_TIMEOUT, image, running, up_with_image};
use acceptance::docker::{CommandOutput, Docker};
use acceptance::nodes::{IMAGE, Nodes, Setup};
use acceptance::suite::{Case, Suite, case, full};
use acceptance::wait;

const ONE_NODE: &[Case<Nodes>] = &[
    case("logs outlive deployments and down, and are found by text and release", deployments),
    full("compose logs shows why an update has failed (L6)", failed_update),
    full("a noisy service loses its own logs first, and logs give way before images", budget),
];

const THREE_NODES: &[Case<Nodes>] =
    &[full("lines of all nodes are in time order, and a node that does not answer is named", nodes)];

pub fn register(suite: &mut Suite) {
    let up = || {
        let nodes = Setup::new(1).flags(&["--log-retention-size=600k", "--gc=min-age=0s"]).up();
        nodes.import_quick_to_stop(1);
        nodes
    };
    suite.add("logs", up, &[ONE_NODE]);
    suite.add("logs", || up_with_image(3), &[THREE_NODES]);
}

/// Deploys an application whose service `web` runs a script. `more` has other keys of the service.
fn up(cli: &Docker, name: &str, script: &str, more: &str) -> CommandOutput {
    let file = format!("services: {{web: {{image: '{IMAGE}', command: [sh, -c, '{script}'], {more}}}}}");
    cli.with_input(&format!("up --quiet --project-name {name} --file -"), file.as_bytes())
}

/// Deploys a script, and waits for its last line.
fn deploy(cli: &Docker, name: &str, script: &str, last: &str) {
    let deployed = up(cli, name, &format!("{script}; echo {last}; exec sleep 1000"), "");
    assert_eq!(deployed.code, 0, "{}", deployed.err);
    wait::until("the last line", WAIT_TIMEOUT, || {
        let log = cli.ok(&format!("compose -p {name} logs --tail 1"));
        wait::that(log == format!("web-1 | {last}"), log)
    });
}

fn deployments(nodes: &Nodes) {
    let cli = nodes.cli(1);
    let logs = |flags: &str| cli.ok(&format!("compose -p shop logs {flags}"));
    for release in 1..=3 {
        deploy(&cli, "shop", &format!("echo before; echo Needle{release}"), &format!("end{release}"));
    }
    assert_eq!(logs("--no-log-prefix"), "before\nNeedle3\nend3");
    assert_eq!(logs("--no-log-prefix --release 2"), "before\nNeedle2\nend2");
    assert_eq!(logs("--no-log-prefix --since 1d -i --grep needle"), "Needle1\nNeedle2\nNeedle3");
    assert_eq!(logs("--until 1h"), "");
    assert_eq!(cli.ok("service logs --raw shop_web").lines().count(), 9);
    assert!(cli.fails("compose -p shop logs --release 9").err.contains("release"));
    assert!(cli.fails("service logs --grep ( shop_web").err.contains("unclosed group"));

    cli.ok("down --project-name shop");
    nodes.kill_daemon(1);
    nodes.start_daemon(1);
    let found = logs("--grep Needle1$ -C 1 web");
    let task = found.split(' ').nth(1).expect("the ID of a task");
    assert_eq!(found.replace(task, "ID"), "web-1 ID - before\nweb-1 ID | Needle1\nweb-1 ID - end1");
    assert_eq!(cli.ok(&format!("service logs --raw {task}")), "before\nNeedle1\nend1");
    let cut = cli.try_run("service logs --raw --grep Needle --limit 2 shop_web".split(' '));
    assert_eq!(cut.out, "Needle1\nNeedle2\n");
    assert!(cut.err.contains("the result was cut after 2 lines"), "{}", cut.err);
    // A script that waits for a line must not find an old one.
    deploy(&cli, "shop", "true", "again");
    assert_eq!([logs("--no-log-prefix"), cli.ok("service logs --raw shop_web")], ["again", "again"]);
    assert_eq!(logs("--all").lines().count(), 10);
}

fn failed_update(nodes: &Nodes) {
    let cli = nodes.cli(1);
    let check = "healthcheck: {test: test -f /ready, interval: 200ms}";
    assert_eq!(up(&cli, "shop", "echo fine; touch /ready; exec sleep 1000", check).code, 0);
    assert_ne!(up(&cli, "shop", "echo Traceback; exit 1", check).code, 0);
    let log = cli.ok("compose -p shop logs web");
    assert!(log.contains("| fine") && log.contains("| Traceback"), "{log}");
    let advice = wait::until("the event", WAIT_TIMEOUT, || {
        let advice = cli.ok("timeline --type deployment --format {{.Advice}} shop");
        advice.split("`gantry ").nth(1).map(|it| it.trim_end_matches('`').to_owned()).ok_or(advice)
    });
    assert_eq!(up(&cli, "shop", "echo mended; touch /ready; exec sleep 1000", check).code, 0);
    assert_eq!(cli.ok("compose -p shop logs web"), "web-1 | mended");
    cli.ok("down --project-name shop");
    assert!(cli.ok(&advice).contains("Traceback"), "{advice}");
}

fn budget(nodes: &Nodes) {
    let cli = nodes.cli(1);
    deploy(&cli, "quiet", "true", "rare");
    cli.ok("down --project-name quiet");
    // Each of these logs takes about 250 kB when it is compressed.
    for round in 1..=4 {
        deploy(&cli, "noisy", "head -c 100000 /dev/urandom | od -x", &format!("round{round}"));
        cli.ok("down --project-name noisy");
    }
    wait::until("the oldest logs of the noisy service are gone", WAIT_TIMEOUT, || {
        let rounds = cli.ok("service logs --raw --grep round noisy_web");
        wait::that(!rounds.contains("round1") && rounds.ends_with("round4"), rounds)
    });
    assert_eq!(cli.ok("service logs --raw quiet_web"), "rare");
    let plan = cli.ok("system gc --explain --all");
    assert!(plan.lines().nth(1).is_some_and(|first| first.contains("noisy_web.1.")), "{plan}");
    cli.ok("system gc --all");
    assert!(cli.fails("service logs quiet_web").err.contains("no logs of it were found"));
}

fn nodes(nodes: &Nodes) {
    let script = "for i in $(seq 30); do echo line $i; sleep 0.05; done; exec sleep 1000";
    let create = format!("service create -d --mode global --name talk {} sh -c", image(nodes));
    nodes.cli(1).ok_args(&create.split(' ').chain([script]).collect::<Vec<_>>());
    running(nodes, 1, "talk", 3);
    let follower = (1..=3).find(|number| *number != nodes.leader()).expect("a follower");
    let cli = nodes.cli(nodes.leader());
    let log = wait::until("all lines", WAIT_TIMEOUT, || {
        let log = nodes.cli(follower).ok("service logs --timestamps talk");
        wait::that(log.lines().count() == 90, &log).map(|()| log)
    });
    let times = Vec::from_iter(log.lines().filter_map(|line| line.split(' ').next()));
    assert!(times.is_sorted(), "{log}");
    let period = cli.ok(&format!("service logs -t --since {} --until {} talk", times[10], times[19]));
    assert!(period.lines().eq(log.lines().skip(10).take(10)), "{period}");

    cli.ok("service rm talk");
    nodes.kill_daemon(follower);
    let found = cli.try_run(["service", "logs", "--grep", "line 30", "talk"]);
    assert_eq!((found.code, found.out.lines().count()), (0, 2), "{}", found.err);
    assert!(found.err.contains(&format!("node {}", nodes.hostname(follower))), "{}", found.err);
}

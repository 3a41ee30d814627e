//! Budgets, schedules, files and reports.

use crate::game_day::{fault, has, inject, noted, report, victim, why_ended, why_not};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use gantry_model::fault::{FaultEvent, FaultState};

pub const CASES: &[Case<Nodes>] = &[
    full("a budget is shared by all faults, and holds when a task dies by itself", budget),
    full("the game day of the documents gives its report", game_day),
    full("an expectation that is not met fails the run, and a wrong file begins nothing", expectations),
    case("the faults of a Compose file come and go with it", compose),
    full("a node that dies loses its tasks and comes back, even if it leads", node_down),
];

fn budget(nodes: &Nodes) {
    let web = nodes.service("web").replicas(3).flags("--restart-delay 10m").create();
    let first = inject(nodes, "slow", 1, "--target service=web --latency 50ms --min-healthy 2");
    assert_eq!(inject(nodes, "lossy", 1, "--target service=web --loss 1%"), first);
    fault(nodes, "create more --target service=web --pause --max all --min-healthy 3 --for 1m");
    has(
        &noted(nodes, "more", 1, why_not)[0],
        &["web would have", "of 3 members healthy", "below min-healthy=3"],
    );
    assert_eq!(fault(nodes, "ps -q"), format!("{0}\n{0}", first[0]));
    has(&fault(nodes, "ls"), &["slow", "latency 50ms", "service=web", "running"]);

    let name_of = |node: usize, id: &str| nodes.docker(node).ok(&format!("inspect -f {{{{.Name}}}} {id}"));
    let mut all = (1..=3).flat_map(|node| web.containers_on(node).into_iter().map(move |id| (node, id)));
    let (node, other) = all.find(|(node, id)| !name_of(*node, id).contains(&first[0])).expect("another task");
    nodes.docker(node).ok(&format!("kill {other}"));
    noted(nodes, "slow", 1, why_ended);
    has(&noted(nodes, "slow", 1, why_not)[0], &["fault lifted from", "below min-healthy=2"]);
    assert_eq!(fault(nodes, "stop --all").lines().count(), 3);
    assert_eq!(
        (fault(nodes, "ps -q"), fault(nodes, "ls -q -f state=stopped").lines().count()),
        (String::new(), 3)
    );
}

/// Writes a game day file and runs it.
fn play(nodes: &Nodes, text: &str) -> acceptance::docker::CommandOutput {
    let path = nodes.path("day.yml");
    std::fs::write(&path, text).expect("the file");
    nodes.gantry(1, &["fault", "run", path.to_str().expect("a path")])
}

fn game_day(nodes: &Nodes) {
    let _shop = nodes
        .service("shop")
        .replicas(3)
        .flags("--label gantry.http.host=shop.example.org --restart-delay 0s")
        .create();
    let ask = || acceptance::request::get_at(&format!("{}:80", nodes.address(2)), "shop.example.org", "");
    wait::until("the shop answers", WAIT_TIMEOUT, ask);
    let document = include_str!("../../../docs/guides/fault-injection.md");
    let file = document
        .split("```yaml\n# game-day.yml\n")
        .nth(1)
        .and_then(|rest| rest.split("```").next())
        .expect("the file");
    // Scale minutes down to seconds.
    let file = [("2m", "12s"), ("1m", "6s"), ("10s", "2s"), ("30s", "5s")]
        .iter()
        .fold(file.to_owned(), |file, (long, short)| {
            file.replace(&format!(": {long}"), &format!(": {short}"))
        });
    let played = play(nodes, &file);
    println!("{}{}", played.err, played.out);
    assert_eq!((played.code, played.out.matches("PASSED").count()), (0, 2));
    let [slow, crash] = ["day.slow", "day.crash"].map(|name| report(nodes, 3, name).expect("a report"));
    let rounds = slow.entries.iter().filter(|entry| matches!(entry.what, FaultEvent::Began { .. })).count();
    let [probe, later] = [&slow, &crash].map(|report| {
        report.requests.iter().find(|row| row.subject.starts_with("http://")).expect("the probe")
    });
    assert!(rounds == 2 && probe.in_rounds.count > 10 && probe.otherwise.count > 20, "{slow:?}");
    // The reverse proxy sends a slow task one request at a time, so all slow requests may belong to the later
    // fault's probe.
    assert!(probe.in_rounds.slowest.max(later.otherwise.slowest) > 0.5, "{probe:?} {later:?}");
    assert!(
        slow.requests.iter().any(|row| row.subject == "shop via HTTP ingress" && row.in_rounds.count > 0),
        "{slow:?}"
    );
}

fn expectations(nodes: &Nodes) {
    let _web = nodes.service("web").publish("8080:80").create();
    let wrong = play(
        nodes,
        "faults:\n  a: {target: service=web, cut: true, for: 5s}\n  b: {target: service=wbe, cut: true, for: 5s}",
    );
    has(&wrong.err, &["day.b", "no such service: wbe"]);
    has(
        &play(nodes, "faults: {a: {target: service=web, latency: 5}}").err,
        &["day.yml: faults.a.latency: invalid duration"],
    );
    assert_eq!(fault(nodes, "ls -q"), "");
    let probe = format!("probe: 'http://{}:8080', max-answer-time: 500ms", nodes.address(1));
    let failed = play(
        nodes,
        &format!(
            "faults: {{a: {{target: service=web, pause: true, for: 2s, {probe}}}, b: {{target: label=none, cut: true, for: 1s}}}}"
        ),
    );
    assert_eq!(failed.code, 1);
    has(&failed.out, &["exceeding max-answer-time", "FAILED: the fault did not affect any target"]);
}

fn compose(nodes: &Nodes) {
    let path = nodes.path("faulty.yaml");
    let run = |faults: &str, command: &str| {
        let service = format!("image: {IMAGE}, pull_policy: never");
        std::fs::write(
            &path,
            format!(
                "services:\n  db: {{{service}}}\n  web: {{{service}, x-gantry: {{faults: {{{faults}}}}}}}"
            ),
        )
        .expect("the file");
        nodes.gantry(1, &["compose", "-p", "shop", "-f", path.to_str().expect("a path"), command])
    };
    let ids = || fault(nodes, "ls --format {{.ID}}");
    has(
        &run("slow: {latency: soon, for: 5m}", "up").err,
        &["faulty.yaml:3", "services.web.x-gantry.faults.slow.latency"],
    );
    let slow = "slow: {latency: 1s, peer: service=db, for: 5m}";
    assert_eq!(run(slow, "up").code, 0);
    has(&noted(nodes, "shop_web.slow", 1, victim)[0], &["web"]);
    let before = ids();
    assert_eq!((run(slow, "up").code, ids()), (0, before));
    assert_eq!(run("held: {pause: true, for: 5m}", "up").code, 0);
    assert_eq!(fault(nodes, "ls -q"), "shop_web.held");
    assert_eq!((run("", "down").code, ids()), (0, String::new()));
}

fn node_down(nodes: &Nodes) {
    let web = nodes.service("web").replicas(3).publish("8080:80").flags("--restart-delay 0s").create();
    let leads =
        |node: &usize| nodes.docker(*node).ok("node inspect self -f {{.ManagerStatus.Leader}}") == "true";
    let leader = (1..=3).find(leads).expect("a leader");
    let (other, name) = (leader % 3 + 1, nodes.hostname(leader));
    let ask = |line: &str| nodes.cli(other).ok(&format!("fault {line}"));
    ask(&format!("create dead --target node={name} --node-down --for 5m"));
    wait::until("the node is down", WAIT_TIMEOUT * 2, || {
        let state = nodes.docker(other).try_run(["node", "inspect", &name, "-f", "{{.Status.State}}"]).out;
        wait::that(state.trim() == "down", state)
    });
    wait::until("its task runs elsewhere", WAIT_TIMEOUT, || {
        let elsewhere: usize =
            (1..=3).filter(|node| *node != leader).map(|node| web.containers_on(node).len()).sum();
        wait::that(elsewhere == 3 && web.containers_on(leader).is_empty(), elsewhere.to_string())
    });
    ask(&format!("create second --target node={} --node-down --for 5m", nodes.hostname(other)));
    wait::until("the new leader keeps the majority", WAIT_TIMEOUT, || {
        let entries = report(nodes, other, "second")?.entries;
        wait::that(
            entries
                .iter()
                .filter_map(|entry| why_not(&entry.what))
                .any(|reason| reason.contains("might lose quorum")),
            format!("{entries:?}"),
        )
    });
    ask("rm second");
    // Trigger the emergency stop on the partitioned node.
    assert_eq!(nodes.gantry(leader, &["fault", "stop", "--all"]).out.trim(), "dead");
    wait::until("the cluster learns of the stop", WAIT_TIMEOUT * 2, || {
        let report = report(nodes, other, "dead")?;
        let is_whole = report.warnings.is_empty()
            && report
                .entries
                .iter()
                .any(|entry| entry.node != name && matches!(entry.what, FaultEvent::Health { .. }));
        wait::that(report.fault.state == FaultState::Stopped && is_whole, format!("{report:?}"))
    });
}

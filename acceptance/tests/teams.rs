//! End-to-end multi-tenancy tests on three nodes (docs/guides/quotas.md). The scheduling decisions are tested
//! in the planner.

mod offers;

use acceptance::cluster::{WAIT_TIMEOUT, running};
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, Suite, case, full};
use acceptance::wait;

const CASES: &[Case<Nodes>] = &[
    case("a quota refuses what is too much, lets the rest wait, and stops nothing", quotas),
    full("gantry up keeps to the quota of its owner", applications),
    case("owners share a full node by their weights", shares),
    case(
        "a maintenance window drains its nodes and gives them back, unless they were drained by hand",
        windows,
    ),
];

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    let up = || {
        let nodes = Nodes::up(3);
        (1..=3).for_each(|number| nodes.import_quick_to_stop(number));
        nodes
    };
    suite.add("teams", up, &[CASES, offers::CASES]);
}

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "not all of {parts:?} are in:\n{text}");
}

/// Repeats a Gantry command until its output contains all of `parts`.
fn shows(nodes: &Nodes, line: &str, parts: &[&str]) {
    wait::until(&format!("{line} shows {parts:?}"), WAIT_TIMEOUT, || {
        let text = nodes.cli(1).ok(line);
        wait::that(parts.iter().all(|part| text.contains(part)), text)
    });
}

fn create(name: &str, flags: &str) -> String {
    format!("service create -d --no-resolve-image --name {name} {flags} {IMAGE}")
}

fn quotas(nodes: &Nodes) {
    let (docker, gantry) = (nodes.docker(2), nodes.cli(3));
    gantry.ok("team create shop");
    gantry.ok("quota create shop --cpu 1 --memory 256m --storage 1g --services 2");
    has(&gantry.fails("quota create shop").err, &["quota shop already exists"]);
    has(&gantry.fails("quota update shop --cpu many").err, &["invalid quota shop: cpu:"]);
    let own = "--label gantry.team=shop --limit-cpu 0.5 --limit-memory 32m";
    docker.ok(&create("web", &format!("{own} --replicas 2 --update-order start-first --update-monitor 1ms")));
    running(nodes, 1, "web", 2);
    has(&gantry.ok("quota ls"), &["shop", "1 / 1", "64MiB / 256MiB", "0B / 1GiB", "1 / 2"]);

    for (line, reason) in [
        (
            "service scale -d web=3".to_owned(),
            "cpu limit is 1, other services use 0, and web requests 1.5 (3 × 0.5)",
        ),
        (create("all", &format!("{own} --mode global")), "other services use 1, and all requests 1.5"),
        (create("free", "--label gantry.team=shop"), "service free has no limit; set --limit-cpu"),
        (create("db", &format!("{own} --mount source=data,target=/data")), "volume-opt=size=SIZE"),
        (
            create("db", &format!("{own} --mount source=data,target=/data,volume-opt=size=2g")),
            "storage limit is 1GiB",
        ),
        ("service update -d --label-rm gantry.team web".to_owned(), "cannot change its team"),
    ] {
        has(&docker.fails(&line).err, &[reason]);
    }

    docker.ok(&create("once", &format!("{own} --mode replicated-job")));
    shows(
        nodes,
        "service ps --no-trunc once",
        &["quota of shop exceeded: cpu limit is 1, with 0.5 requested and 1 in use"],
    );
    has(&docker.fails(&create("third", own)).err, &["services limit is 2, and the team already has 2"]);

    has(
        &nodes.gantry(1, &["quota", "update", "shop", "--cpu", "0.5"]).err,
        &["is over its cpu quota (1 of 0.5)"],
    );
    docker.ok("service update -d --no-resolve-image --env-add NEW=1 web");
    shows(nodes, "service inspect --format {{.UpdateStatus.State}} web", &["completed"]);
    running(nodes, 1, "web", 2);
    shows(nodes, "quota inspect --format {{.Waiting}}/{{.Settings.memory}} shop", &["1/256m"]);

    gantry.ok("quota rm shop");
    shows(nodes, "service ps once", &["Running"]);
    has(&gantry.fails("quota rm shop").err, &["no such quota: shop"]);
}

fn applications(nodes: &Nodes) {
    let file = nodes.path("teams.yaml");
    let limits = "resources: {limits: {memory: 64m}}";
    let service = format!("{{image: '{IMAGE}', deploy: {{replicas: 2, {limits}}}}}");
    std::fs::write(&file, format!("name: wiki\nx-gantry: {{team: wiki}}\nservices:\n  web: {service}\n"))
        .expect("a Compose file");
    nodes.cli(1).ok("team create wiki");
    nodes.cli(1).ok("quota create wiki --memory 100m");
    let refusal = nodes.cli(1).fails(&format!("compose -f {} up -d", file.display())).err;
    has(
        &refusal,
        &[
            "quota of wiki exceeded: memory limit is 100MiB",
            "wiki_web requests 128MiB",
            "gantry compose stop",
        ],
    );
}

fn shares(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let memory =
        docker.get("nodes/node1").expect("the node")["Description"]["Resources"]["MemoryBytes"].as_i64();
    let quarter = memory.expect("its memory") / 4;
    // Queue both services before any capacity is available.
    for owner in ["small", "large"] {
        let flags = format!("--replicas 4 --reserve-memory {quarter} --constraint node.labels.pool==open");
        nodes.cli(1).ok(&format!("team create {owner}"));
        docker.ok(&create(owner, &format!("--label gantry.team={owner} {flags}")));
    }
    nodes.cli(1).ok("quota create large --weight 3");
    docker.ok("node update --label-add pool=open node1");
    shows(nodes, "service ls --format {{.Name}}={{.Replicas}}", &["large=3/4", "small=1/4"]);
    shows(nodes, "quota ls --format {{.Name}}={{.Share}},{{.Waiting}}", &["large=25%,1", "small=8%,3"]);
}

fn windows(nodes: &Nodes) {
    let (docker, gantry) = (nodes.docker(1), nodes.cli(2));
    let states = "node ls --format {{.Hostname}}={{.Availability}}";
    docker.ok(&create("agent", "--mode global"));
    running(nodes, 1, "agent", 3);
    let past = "maintenance create old --node node2 --duration 1h --schedule 2001-01-01";
    has(&gantry.fails(past).err, &["all occurrences are in the past"]);
    has(
        &gantry.fails("maintenance create w --node node9 --duration 1h --schedule @daily").err,
        &["node9 not found"],
    );

    let start =
        |seconds: i64| format!("{:.0}", jiff::Timestamp::now() + jiff::SignedDuration::from_secs(seconds));
    gantry.ok(&format!(
        "maintenance create kernel --node node2 --node node3 --duration 1h --schedule {}",
        start(900)
    ));
    shows(nodes, states, &["node1=Active", "node2=Pause (maintenance)", "node3=Pause (maintenance)"]);
    gantry.ok("maintenance update kernel --drain 20m");
    running(nodes, 1, "agent", 1);
    has(&gantry.ok("maintenance ls"), &["kernel", "draining", "node2,node3"]);
    has(
        &docker.ok("node inspect --format {{.Status.Message}} node2"),
        &["drain for maintenance window kernel"],
    );

    docker.ok("node update --availability drain node3");
    // Let the window expire. Retry if a slow machine causes the date to be rejected as past.
    wait::until("the window is shortened", WAIT_TIMEOUT, || {
        let answer = nodes
            .gantry(1, &["maintenance", "update", "kernel", "--duration", "2s", "--schedule", &start(0)]);
        wait::that(answer.code == 0, answer.err)
    });
    shows(nodes, "maintenance ls", &["over"]);
    running(nodes, 1, "agent", 2);
    let listed = gantry.ok(states);
    assert_eq!(listed.lines().collect::<Vec<_>>(), ["node1=Active", "node2=Active", "node3=Drain"]);
}

//! Blue-green and canary updates under load.

use super::draining::posts;
use super::{answers, ask};
use acceptance::cluster::{WAIT_TIMEOUT, image, values};
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, case, full};
use acceptance::{request, wait};

pub const CASES: &[Case<Nodes>] = &[
    case("a blue-green update gets traffic only after its promotion, and loses no request", blue_green),
    full("a canary deployed from a Compose file gets its share until it is aborted or promoted", canary),
];

/// Returns the versions in the sample server's responses.
fn versions(responses: &str) -> String {
    Vec::from_iter(values(responses, "version")).join(" ")
}

fn responses(nodes: &Nodes, count: usize) -> String {
    (0..count).map(|index| ask(nodes, 1 + index % 3, "web.example", "").expect("a response")).collect()
}

fn blue_green(nodes: &Nodes) {
    let _network = nodes.overlay("back", "");
    let flags = "--label gantry.http.host=web.example --update-monitor 500ms";
    let client = nodes.service("client").network("back").submit();
    let _web = nodes.service("web").replicas(2).network("back").publish("8080:80").flags(flags).create();
    let (cli, address) = (nodes.cli(1), nodes.address(2));
    cli.ok("service update -d --update-strategy blue-green --update-preview web");
    client.await_tasks(1);
    answers(nodes, "web.example");
    let (node, container) = client.container();
    let inside =
        |name: &str| nodes.docker(node).ok(&format!("exec {container} /sample-server get http://{name} 12"));
    let serving = || {
        let mesh = (0..12).map(|_| request::get(&format!("http://{address}:8080")).expect("a response"));
        versions(&[responses(nodes, 12), mesh.collect(), inside("web"), inside("tasks.web")].join("\n"))
    };
    let awaits_promotion = || {
        let format = r#"{{with index . "GantryStagedUpdate"}}{{.AwaitsPromotion}}{{else}}false{{end}}"#;
        cli.try_run(["service", "inspect", "--format", format, "web"]).out
    };
    assert_eq!(awaits_promotion().trim(), "false");
    let traffic = posts(nodes, "?ms=700");

    let paused = nodes.docker(1).fails("service update --env-add VERSION=2 web");
    assert!(paused.err.contains("gantry service promote web"), "{}", paused.err);
    assert!(cli.ok("service update web").contains("awaiting promotion"));
    assert_eq!(serving(), "1");
    assert_eq!(awaits_promotion().trim(), "true");
    let tasks = cli.ok("service ps --filter desired-state=running web");
    assert!(tasks.matches("(candidate)").count() == 2 && !tasks.contains("\\_"), "{tasks}");
    assert_eq!(versions(&cli.ok("service exec web /sample-server get http://127.0.0.1 1")), "1");
    let preview = request::get_with_header(&format!("{address}:80"), "web.example", "Gantry-Preview: true");
    assert_eq!([versions(&preview.expect("a response")), versions(&inside("preview.web"))], ["2", "2"]);

    cli.ok("service promote web");
    assert_eq!(serving(), "2");
    assert!(cli.fails("service abort web").err.contains("no blue-green or canary update"));
    let (count, failures) = traffic.stop();
    assert!(failures.is_empty(), "{count} requests, {failures:?}");
}

fn canary(nodes: &Nodes) {
    let (cli, file) = (nodes.cli(1), nodes.path("shop.yaml").display().to_string());
    let up = |version: u8| {
        let web = serde_json::json!({
            "image": image(nodes),
            "environment": {"VERSION": version},
            "deploy": {"replicas": 2},
            "x-gantry": {"host": "web.example", "update": {"strategy": "canary", "weight": 10}},
        });
        std::fs::write(&file, format!("services:\n  web: {web}\n")).expect("the Compose file");
        let output = cli.try_run(["up", "-p", "shop", "-f", &file]);
        assert_eq!(output.code, 0, "{}", output.err);
        output.err
    };
    assert!(up(1).contains("shop deployed"));
    answers(nodes, "web.example");
    let traffic = posts(nodes, "?ms=700");
    let expect_releases = |expected: &str| {
        wait::until("the releases are up to date", WAIT_TIMEOUT, || {
            let states = cli.ok("releases -p shop --format {{.State}}").replace('\n', " ");
            wait::that(states == expected, states)
        });
    };
    for (version, command, after, releases) in [
        (2, "service abort shop_web", "1", "aborted current"),
        (2, "rollback -p shop", "1", "current aborted aborted succeeded"),
        (4, "service promote shop_web", "4", "current succeeded aborted aborted succeeded"),
    ] {
        for output in [up(version), up(version)] {
            assert!(output.contains("shop staged") && output.contains("promote shop_web"), "{output}");
        }
        assert!(cli.ok("releases -p shop --format {{.State}}").starts_with("staged\n"));
        // 60 are expected, with a standard deviation of 7. An even split between the tasks would give 200.
        let count = responses(nodes, 600).matches(&format!("version={version}")).count();
        assert!((20..=110).contains(&count), "the canary got {count} of 600 requests");
        cli.ok(command);
        assert_eq!(versions(&responses(nodes, 90)), after);
        expect_releases(releases);
    }
    cli.ok("rollback -p shop");
    assert_eq!(versions(&responses(nodes, 90)), "1");
    cli.ok("service rollback shop_web");
    assert_eq!(versions(&responses(nodes, 90)), "4");
    expect_releases("modified succeeded succeeded aborted aborted succeeded");
    let (count, failures) = traffic.stop();
    assert!(failures.is_empty(), "{count} requests, {failures:?}");
    cli.ok("compose -p shop down");
}

//! Selecting services, profiles and variables on the command line, and read-only commands.

use crate::applications::Fixture;
use acceptance::children::ChildGuard;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use serde_json::Value;

pub const CASES: &[Case<Fixture>] = &[
    case("up takes a service with those that it needs, profiles and a file of variables", chosen),
    full("images are pulled and files are converted without running anything", without_running),
];

/// Cases that are also run on three nodes.
pub const SHARED_CASES: &[Case<Fixture>] = &[full("output is followed as it comes", followed)];

fn chosen(bench: &Fixture) {
    let file = bench.write(
        "compose.yaml",
        "services:
  db: {image: sample:1}
  api: {image: sample:1, depends_on: [db]}
  web: {image: sample:1, depends_on: [api]}
  other: {image: sample:1}
  debug: {image: sample:1, profiles: [tools], environment: ['LEVEL=${LEVEL:-none}']}
  never: {image: sample:1, profiles: [else]}
",
    );
    bench.write(".env", "LEVEL=usual\n");
    let variables = bench.write("loud.env", "LEVEL=loud\n");
    let up = |words: &str| {
        bench.gantry().ok(&format!("up -f {} {words}", file.display()));
        bench.done(&["ps", "--services"]).replace('\n', " ")
    };
    assert_eq!(up("web"), "api db web");
    assert_eq!(up(&format!("--profile tools --env-file {}", variables.display())), "api db debug other web");
    assert_eq!(bench.exec("debug", &["sh", "-c", "echo $LEVEL"]), "loud");
}

fn followed(bench: &Fixture) {
    bench.up("services:
  a: {image: sample:1, command: [sh, -c, 'echo early; exec sleep 1000'], scale: 3}
");
    let (file, out) = (bench.nodes.path("app/compose.yaml"), bench.nodes.path("app/shown"));
    let shown = std::fs::File::create(&out).unwrap_or_else(|e| panic!("make {}: {e}", out.display()));
    let mut command = bench.gantry().command(["compose", "-f", &file.display().to_string(), "logs", "-f"]);
    let _following = ChildGuard(vec![command.stdout(shown).spawn().unwrap_or_else(|e| panic!("logs: {e}"))]);
    let shows = |word: &str| {
        wait::until(&format!("each container has said {word}"), WAIT_TIMEOUT, || {
            let shown = std::fs::read_to_string(&out).unwrap_or_default();
            let has = |number| shown.matches(&format!("a-{number} | {word}\n")).count() == 1;
            wait::that((1..=3).all(has), &shown)
        });
    };
    shows("early");
    for number in 1..=3 {
        let name = format!("app-a-{number}");
        bench.docker_of(&name).ok_args(&["exec", &name, "sh", "-c", "echo late > /proc/1/fd/1"]);
    }
    shows("late");
}

fn without_running(bench: &Fixture) {
    let (docker, registry) = (bench.nodes.docker(1), bench.nodes.registry());
    let name = format!("{registry}/pulled:1");
    for line in [format!("tag sample:1 {name}"), format!("push -q {name}"), format!("rmi {name}")] {
        docker.ok(&line);
    }
    bench.write(".env", "TAG=1\n");
    bench.write(
        "compose.yaml",
        &format!("services:\n  a: {{image: '{registry}/none:1'}}\n  b: {{image: '{registry}/pulled:${{TAG}}', ports: ['81:80']}}\n"),
    );
    let model: Value = serde_json::from_str(&bench.done(&["convert", "--format", "json"])).expect("JSON");
    let service = &model["services"]["b"];
    assert_eq!((&service["image"], &service["ports"][0]["target"]), (&name.as_str().into(), &80.into()));
    let lost = bench.gantry().fails("convert").err;
    assert!(lost.contains("did you mean 'gantry compose convert'"), "{lost}");
    let is_here = || docker.get(&format!("images/{name}/json")).is_ok();
    let failed = bench.compose(&["pull", "a"]);
    assert!(failed.code != 0 && failed.err.contains("none") && !is_here(), "{}", failed.err);
    bench.done(&["pull", "--ignore-pull-failures"]);
    assert!(is_here());
    assert_eq!(docker.ok("ps -aq"), "");
}

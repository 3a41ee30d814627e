//! `docker buildx history` lists running and finished builds, even after a daemon crash.

use crate::builds::Fixture;
use crate::builds::project::Project;
use acceptance::children::ChildGuard;
use acceptance::docker::Docker;
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::path::PathBuf;
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<Fixture>] = &[
    full("the_history_outlives_the_daemon", the_history_outlives_the_daemon),
    case("the_history_shows_a_build_that_runs", the_history_shows_a_build_that_runs),
    full("no_record_has_the_command_line_of_the_client", no_record_has_the_command_line_of_the_client),
    full("no_excerpt_of_a_dockerfile_has_a_login", no_excerpt_of_a_dockerfile_has_a_login),
];

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the IDs of builds with `status`, newest first.
fn builds(docker: &Docker, status: &str) -> Vec<String> {
    let listed = docker.ok(&format!("buildx history ls --format {{{{.Ref}}}} --filter status={status}"));
    listed.lines().map(|id| id.rsplit('/').next().unwrap_or_default().to_owned()).collect()
}

fn said(docker: &Docker, question: &str, build: &str) -> String {
    let answer = docker.try_run(["buildx", "history", question, build]);
    answer.out + &answer.err
}

/// Returns the path of a build's history record.
fn record(bench: &Fixture, id: &str) -> PathBuf {
    let name =
        format!("builds/history/{}.json", gantry_model::digest::Digest::from_content(id.as_bytes()).hex());
    bench.nodes.playground().node(1).unwrap_or_else(|e| panic!("{e}")).data.join(name)
}

fn the_history_outlives_the_daemon(bench: &Fixture) {
    let docker = bench.docker();
    let project = |end| {
        Project::new(&format!(
            "FROM {IMAGE}\nRUN yes $(seq 200) | head -c 2500000; echo $((6 * 7))-kept; {end}\n"
        ))
    };
    project("true").build(&docker, "--no-cache");
    assert!(said(&docker, "logs", &builds(&docker, "completed")[0]).contains("42-kept"));
    assert_ne!(project("exit 7").try_build(&docker, "").code, 0);
    let (good, bad) = (builds(&docker, "completed").remove(0), builds(&docker, "error").remove(0));
    let record = |id: &str| record(bench, id);
    wait::until("the records are written", WAIT_TIMEOUT, || {
        wait::that(record(&good).exists() && record(&bad).exists(), "one is missing")
    });
    bench.nodes.kill_daemon(1);
    bench.nodes.start_daemon(1);
    let log = said(&docker, "logs", &good);
    assert!(
        log.contains("42-kept") && log.contains("earlier output of this build was truncated"),
        "{log:.2000}"
    );
    let failure = said(&docker, "inspect", &bad);
    assert!(failure.contains("exit code: 7") && failure.contains("Build Steps:"), "{failure}");
    docker.ok(&format!("buildx history rm {good}"));
    assert!(!builds(&docker, "completed").contains(&good) && !record(&good).exists());
}

fn the_history_shows_a_build_that_runs(bench: &Fixture) {
    let docker = bench.docker();
    let project = Project::new(&format!("FROM {IMAGE}\nRUN sleep 8644\n"));
    let mut client = ChildGuard(vec![docker.spawn(&format!("build -q {}", project.path().display()))]);
    wait::until("the build is listed", WAIT_TIMEOUT, || {
        wait::that(builds(&docker, "running").len() == 1, "it is not")
    });
    let build = builds(&docker, "running").remove(0);
    assert!(said(&docker, "rm", &build).contains("is still running"));
    let interrupt = rustix::process::Signal::INT;
    rustix::process::kill_process(rustix::process::Pid::from_child(&client.0[0]), interrupt)
        .expect("interrupt");
    wait::finish(&mut client.0[0]).expect("the client");
    wait::until("the build has ended", WAIT_TIMEOUT, || {
        wait::that(builds(&docker, "running").is_empty(), "it runs")
    });
    assert!(said(&docker, "inspect", &build).contains("Canceled"));
}

/// The history stores the same error that the client received.
fn no_excerpt_of_a_dockerfile_has_a_login(bench: &Fixture) {
    // The first line gives a warning, and the second one fails.
    let project = Project::new("FROM scratch as a\nADD http://me:hush@127.0.0.1:1/f /\n");
    let check = bench.docker().try_run(["build", "--check", &project.path().display().to_string()]);
    let mut told = vec![check.out + &check.err];
    told.extend([bench.gantry(), bench.docker()].map(|client| project.try_build(&client, "").err));
    for text in told {
        assert!(
            text.contains('|') && text.contains("ADD http://127.0.0.1:1/f") && !text.contains("hush"),
            "{text}"
        );
    }
}

fn no_record_has_the_command_line_of_the_client(bench: &Fixture) {
    let (docker, project) = (bench.docker(), Project::new(""));
    let context = "--build-context n=http://me:hush@127.0.0.1:1/a.tar?token=hush";
    assert_ne!(docker.with_input(&format!("build -f - {context} {}", project.path().display()), b"").code, 0);
    let file = record(bench, &builds(&docker, "error")[0]);
    wait::until("the record is written", WAIT_TIMEOUT, || wait::that(file.exists(), "it is missing"));
    let text = std::fs::read_to_string(file).expect("the record");
    let record: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    let failure = STANDARD.decode(record["failure"].as_str().expect("a failure")).expect("base64");
    let all = text + &String::from_utf8_lossy(&failure);
    assert!(all.contains("cannot be empty") && !all.contains("hush"), "{all}");
}

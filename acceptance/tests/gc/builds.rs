//! Builds that run out of disk space.

use crate::gc::{MB, Server};
use acceptance::suite::{Case, case};
use acceptance::wait;
use std::time::Duration;

pub const CASES: &[Case<()>] =
    &[case("a build that fills the disk says so and gives the room back", too_large)];

fn too_large((): &()) {
    let (server, project) = (Server::start(64, ""), tempfile::tempdir().expect("a folder"));
    let (base, cli) = (server.pull("base", 1), server.nodes.cli(1));
    std::fs::write(project.path().join("large"), vec![1; 80 * MB]).expect("a file");
    let build = |step: &str| {
        std::fs::write(project.path().join("Dockerfile"), format!("FROM {base}\n{step}\n")).expect("a file");
        cli.try_run(["build", &project.path().display().to_string()])
    };
    let before = server.disk.used();
    for step in [r#"RUN ["busybox", "cp", "/dev/zero", "/large"]"#, "COPY large /"] {
        let answer = build(step);
        assert!(answer.code != 0 && answer.err.contains("No space left"), "{step}: {}", answer.err);
        wait::until("the room is back", Duration::from_secs(20), || {
            wait::that(server.disk.used() <= before + 5, format!("{} % are used", server.disk.used()))
        });
    }
    let answer = build("COPY Dockerfile /");
    assert_eq!(answer.code, 0, "{}", answer.err);
}

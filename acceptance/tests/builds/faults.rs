//! Canceled builds and daemon crashes leak no resources.

use crate::builds::Fixture;
use crate::builds::project::Project;
use acceptance::children::ChildGuard;
use acceptance::docker::Docker;
use acceptance::fake_registry::{FakeRegistry, Layer};
use acceptance::nodes::IMAGE;
use acceptance::random::Random;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use rustix::process::{Pid, Signal, kill_process};
use std::net::TcpListener;
use std::os::unix::fs::FileExt;
use std::process::{Child, Stdio};
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<Fixture>] = &[
    case("a_client_that_goes_ends_its_step_at_once", a_client_that_goes_ends_its_step_at_once),
    full("a_build_goes_on_after_the_death_of_the_daemon", a_build_goes_on_after_the_death_of_the_daemon),
    full("no_kill_of_the_daemon_leaves_half_a_step", no_kill_of_the_daemon_leaves_half_a_step),
    full("a_registry_that_stalls_holds_nobody", a_registry_that_stalls_holds_nobody),
    full(
        "a_repository_that_stalls_is_left_with_its_client",
        a_repository_that_stalls_is_left_with_its_client,
    ),
    full("a_step_that_forks_without_end_is_killed", a_step_that_forks_without_end_is_killed).serial(),
    full("a_dockerfile_of_ten_megabytes_harms_nobody", a_dockerfile_of_ten_megabytes_harms_nobody),
    full(
        "a_context_that_changes_while_it_is_copied_is_an_error",
        a_context_that_changes_while_it_is_copied_is_an_error,
    ),
];

const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Starts a build and waits for its last step to run `sleep`. `seconds` must be unique across tests.
fn sleeping(docker: &Docker, project: &Project, seconds: &str) -> Child {
    let path = project.path().display().to_string();
    let mut command = docker.command(["build", "--progress", "plain", &path]);
    let started = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let child = started.unwrap_or_else(|e| panic!("start a build: {e}"));
    wait::until("the step runs", 3 * WAIT_TIMEOUT, || wait::that(wait::is_sleeping(seconds), "it does not"));
    child
}

/// Asserts that the step has exited and no build mounts remain.
fn nothing_is_left(bench: &Fixture, seconds: &str) {
    wait::until("the step has ended", WAIT_TIMEOUT, || wait::that(!wait::is_sleeping(seconds), "it sleeps"));
    let node = bench.nodes.playground().node(1).unwrap_or_else(|e| panic!("{e}")).clone();
    let drafts = node.data.join("images/tmp");
    wait::until("its files are gone", WAIT_TIMEOUT, || {
        let left = std::fs::read_dir(&drafts).map(|list| list.flatten().count()).unwrap_or_default();
        wait::that(left == 0, format!("{left} folders in {}", drafts.display()))
    });
}

fn a_registry_that_stalls_holds_nobody(bench: &Fixture) {
    let (registry, layer) = (FakeRegistry::start(&bench.nodes), Layer::of_size("large", 4_000_000));
    let base = registry.add("stalls", &[&layer]);
    let project = Project::new(&format!("FROM {IMAGE}\nCOPY --from={base} / /got/\n"));
    registry.stall(&layer);
    let mut waiting = ChildGuard(vec![bench.docker().spawn(&format!("build {}", project.path().display()))]);
    wait::until("half of the layer has come", 3 * WAIT_TIMEOUT, || {
        wait::that(!registry.will_stall(), "nobody asks")
    });
    Project::new(&format!("FROM {IMAGE}\nRUN true meanwhile\n")).build(&bench.docker(), "-o type=cacheonly");
    let client = &mut waiting.0[0];
    kill_process(Pid::from_child(client), Signal::INT).expect("interrupt the client");
    assert!(wait::finish(client).is_ok_and(|output| !output.status.success()));
    nothing_is_left(bench, "none");
    // This time the client keeps waiting, and the daemon times out the stalled connection.
    registry.stall(&layer);
    project.build(&bench.gantry(), "-t stalled:1");
    assert!(!registry.will_stall());
    assert_eq!(bench.docker().ok("run --rm stalled:1 stat -c %s /got/large"), "4000000");
}

fn a_repository_that_stalls_is_left_with_its_client(bench: &Fixture) {
    let netns = bench.nodes.playground().netns(1).unwrap_or_else(|e| panic!("{e}"));
    let silent = netns.run(|| TcpListener::bind("127.0.0.1:0")).expect("enter the node").expect("listen");
    let address = silent.local_addr().expect("an address");
    // buildx 0.34 keeps waiting after the first Ctrl-C.
    let client = ChildGuard(vec![bench.debians().spawn(&format!("build http://{address}/r.git"))]);
    silent.set_nonblocking(true).expect("accept without waiting");
    let (mut git, _) =
        wait::until("git asks", 3 * WAIT_TIMEOUT, || silent.accept().map_err(|e| e.to_string()));
    kill_process(Pid::from_child(&client.0[0]), Signal::INT).expect("interrupt the client");
    // Stay below the ten-second timeout after which canceled work is forcibly dropped.
    git.set_read_timeout(Some(Duration::from_secs(8))).expect("a time limit");
    let ended = std::io::copy(&mut git, &mut std::io::sink());
    assert!(!ended.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock), "git still waits");
}

fn a_client_that_goes_ends_its_step_at_once(bench: &Fixture) {
    let project = Project::new(&format!("FROM {IMAGE}\nRUN --mount=type=cache,target=/c sleep 8641\n"));
    let clients = [bench.docker(), bench.debians(), bench.gantry()];
    for (docker, signal) in clients.iter().flat_map(|docker| [(docker, Signal::INT), (docker, Signal::KILL)])
    {
        let mut client = sleeping(docker, &project, "8641");
        let sent = kill_process(Pid::from_child(&client), signal);
        assert!(sent.is_ok(), "{sent:?}");
        nothing_is_left(bench, "8641");
        let ended = wait::finish(&mut client);
        assert!(
            ended.is_ok_and(|output| !output.status.success()),
            "a build that was given up is no success"
        );
    }
}

fn a_build_goes_on_after_the_death_of_the_daemon(bench: &Fixture) {
    let docker = bench.docker();
    // Steps that finished less than a second before the crash may be lost.
    let text = |last: &str| format!("FROM {IMAGE}\nRUN echo done-before >/f\nRUN sleep 2\n{last}\n");
    let project = Project::new(&text("RUN sleep 8642"));
    let mut client = sleeping(&docker, &project, "8642");
    bench.nodes.kill_daemon(1);
    let ended = wait::finish(&mut client);
    assert!(ended.is_ok_and(|output| !output.status.success()));
    bench.nodes.start_daemon(1);
    nothing_is_left(bench, "8642");
    let told = project.with("Dockerfile", &text("RUN cat /f")).build(&docker, "");
    assert!(told.lines().filter(|line| line.ends_with(" CACHED")).count() >= 2, "{told}");
}

fn no_kill_of_the_daemon_leaves_half_a_step(bench: &Fixture) {
    const FILES: usize = 300;
    let step = |name| format!("RUN mkdir /{name} && for n in $(seq {FILES}); do echo $n >/{name}/$n; done\n");
    let mut random = Random::new(std::process::id().into());
    for round in 0..6 {
        let text = format!("FROM {IMAGE}\nENV ROUND={round}\n{}COPY c /c\n{}", step("a"), step("b"));
        let project = (0..FILES).fold(Project::new(&text), |all, n| all.with(&format!("c/{n}"), &text));
        let mut client = bench.gantry().spawn(&format!("build -t whole {}", project.path().display()));
        // The sleep randomizes the crash point; it is not synchronization.
        std::thread::sleep(Duration::from_millis(random.below(400)));
        bench.nodes.kill_daemon(1);
        wait::finish(&mut client).expect("the client");
        bench.nodes.start_daemon(1);
        nothing_is_left(bench, "0");
        project.build(&bench.gantry(), "-t whole");
        let lines =
            bench.gantry().ok_args(&["run", "--rm", "whole", "sh", "-c", "cat /a/* /b/* /c/* | wc -l"]);
        assert_eq!(lines, (FILES * (2 + text.lines().count())).to_string());
    }
}

fn a_step_that_forks_without_end_is_killed(bench: &Fixture) {
    let project = Project::new(&format!("FROM {IMAGE}\nRUN (while :; do sleep 8643 & done); sleep 8643\n"));
    let answer = project.try_build(&bench.gantry(), "");
    assert!(answer.code != 0 && answer.err.contains("reached the limit of"), "{}", answer.err);
    nothing_is_left(bench, "8643");
}

fn a_dockerfile_of_ten_megabytes_harms_nobody(bench: &Fixture) {
    let comments = "# A line that says nothing, fifty bytes in length\n".repeat(200_000);
    Project::new(&format!("FROM {IMAGE}\n{comments}RUN true\n")).build(&bench.docker(), "");
    let many = format!("FROM {IMAGE}\n{}", "RUN true\n".repeat(1_100_000));
    let answer = Project::new(&many).try_build(&bench.docker(), "");
    assert!(answer.code != 0 && answer.err.contains("at most 50000 instructions"), "{:.2000}", answer.err);
    let answer = Project::new(&many).try_build(&bench.gantry(), "");
    assert!(answer.code != 0 && answer.err.contains("8 MiB"), "{:.2000}", answer.err);
}

fn a_context_that_changes_while_it_is_copied_is_an_error(bench: &Fixture) {
    let project =
        Project::new(&format!("FROM {IMAGE}\nCOPY . /app\nRUN echo begins with $(head -c 9 /app/log)\n"))
            .with("log", &"x".repeat(32 << 20));
    let log = std::fs::File::options().write(true).open(project.path().join("log"));
    let log = log.unwrap_or_else(|e| panic!("open the log: {e}"));
    let write = |number: u32| {
        log.write_all_at(format!("{number:09}").as_bytes(), 0)
            .unwrap_or_else(|e| panic!("write the log: {e}"));
    };
    let gantry = bench.gantry();
    let answer = std::thread::scope(|scope| {
        let build = scope.spawn(|| project.try_build(&gantry, ""));
        (1..).take_while(|_| !build.is_finished()).for_each(write);
        build.join().unwrap_or_else(|_| panic!("the build has panicked"))
    });
    assert!(
        answer.code != 0 && answer.err.contains("context changed while it was being copied"),
        "{}",
        answer.err
    );
    // The Docker CLI sends whatever it reads. The next build must not mistake that copy for the current file.
    let docker = bench.docker();
    std::thread::scope(|scope| {
        let build = scope.spawn(|| project.build(&docker, ""));
        (1..).take_while(|_| !build.is_finished()).for_each(write);
    });
    write(0);
    assert!(project.build(&docker, "").contains("begins with 000000000"));
    write(7);
    let progress = project.build(&gantry, "");
    assert!(progress.contains("begins with 000000007"), "{progress}");
}

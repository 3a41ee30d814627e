//! State handover from the old process to its successor.

use crate::handover::{HOME, assert_nothing_is_left, await_update, begin_update, game, open, tasks, update};
use acceptance::cluster::{WAIT_TIMEOUT, image};
use acceptance::nodes::Nodes;
use acceptance::players::{Players, Response};
use acceptance::suite::{Case, case, full};
use acceptance::{request, wait};
use std::collections::BTreeSet;

pub const CASES: &[Case<Nodes>] = &[
    full("a game with 500 open connections is updated, and none breaks", five_hundred).serial(),
    full("the old program goes on if the new one crashes, hangs or never gets ready", new_one_fails),
    full("a hand-over ends well although the daemon dies in the middle", daemon_dies),
    full("an update that overtakes another takes the state from who has it", overtaken),
    case("the script of the tutorial hands over through the folder, without sockets", script),
];

const BY_SIGNAL: &str = "--label gantry.handover=SIGUSR1";

fn players(nodes: &Nodes, number: usize, port: u16, count: usize) -> Players {
    let players = Players::start(&format!("{}:{port}", nodes.address(number)), count, 500);
    players.unwrap_or_else(|e| panic!("connect the players: {e}"))
}

/// Stops the players, asserts that the counter never reset, and returns the server versions seen.
fn versions(all: impl IntoIterator<Item = Players>) -> Vec<u64> {
    let stop = |players: Players| players.stop().unwrap_or_else(|e| panic!("play: {e}"));
    let mut answers: Vec<Response> = all.into_iter().flat_map(stop).collect();
    let counters: BTreeSet<u64> = answers.iter().map(|answer| answer.counter).collect();
    assert_eq!(counters.len(), answers.len(), "a number was given twice");
    answers.sort_unstable_by_key(|answer| answer.counter);
    answers.dedup_by_key(|answer| answer.version);
    answers.iter().map(|answer| answer.version).collect()
}

fn five_hundred(nodes: &Nodes) {
    let game = open(nodes, game(nodes).flags(BY_SIGNAL).flags("--label gantry.http.host=game"));
    wait::until("the router knows the game", WAIT_TIMEOUT, || {
        request::get_at(&format!("{}:80", nodes.address(1)), "game", "")
    });
    let all = [players(nodes, 1, 8080, 200), players(nodes, HOME, 8080, 200), players(nodes, 1, 80, 100)];
    update(nodes, &game, 2, "--label-add gantry.handover=http:80/handover --user 1000");
    update(nodes, &game, 3, "--update-failure-action rollback --user 70");
    update(nodes, &game, 4, "--init");
    assert_eq!(versions(all), [1, 2, 3, 4]);
    assert!(!tasks(nodes).contains("Failed"), "{}", tasks(nodes));
    drop(game);
    assert_nothing_is_left(nodes);
}

fn new_one_fails(nodes: &Nodes) {
    let limits = "--label gantry.handover.start=2s --label gantry.handover.timeout=1s";
    let game = open(
        nodes,
        game(nodes)
            .flags(BY_SIGNAL)
            .flags(limits)
            .flags("--update-failure-action rollback --stop-grace-period 1s"),
    );
    let (old, players) = (game.containers(), players(nodes, 1, 8080, 50));
    for (trouble, reason) in [
        ("CRASH_BEFORE=ready", "the new process exited with code 3"),
        ("CRASH_BEFORE=taken", "handover failed: "),
        ("WAIT_BEFORE=ready", "the new process was not ready within 2s"),
        ("WAIT_BEFORE=taken", "the new process did not accept the state from the old process within 1s"),
    ] {
        let failures = tasks(nodes).matches(reason).count();
        begin_update(nodes, 2, &format!("--env-add {trouble}"));
        wait::until(reason, WAIT_TIMEOUT, || {
            wait::that(tasks(nodes).matches(reason).count() > failures, tasks(nodes))
        });
        await_update(nodes, &game, "rollback_completed");
        assert_eq!(game.containers(), old, "{trouble}");
    }
    update(nodes, &game, 3, "");
    assert_eq!(versions([players]), [1, 3]);
}

fn daemon_dies(nodes: &Nodes) {
    let game = open(nodes, game(nodes).flags(BY_SIGNAL));
    let players = players(nodes, HOME, 8080, 50);
    let docker = nodes.docker(HOME);
    // In the second round, the processes complete the handover without the daemon.
    for (version, step, mark) in [(2, "ready", "socket"), (3, "taken", "done")] {
        let old = game.containers();
        begin_update(nodes, version, &format!("--env-add WAIT_BEFORE={step}"));
        let new = wait::until("the new program waits", WAIT_TIMEOUT, || {
            let new = game.containers().difference(&old).next().cloned().ok_or("it does not run")?;
            let found = docker.try_run(["exec", &new, "ls", &format!("/run/handover/next/{mark}")]);
            wait::that(found.code == 0, found.err).map(|()| docker.inspect(&new)["State"]["Pid"].clone())
        });
        nodes.kill_daemon(HOME);
        std::fs::write(format!("/proc/{new}/root/tmp/go"), "").expect("a file in the container");
        let answer = nodes.from_outside("http://NODE2:8080/");
        assert!(answer.ends_with(if step == "ready" { "version=1\n" } else { "version=3\n" }), "{answer}");
        nodes.start_daemon(HOME);
        await_update(nodes, &game, "completed");
    }
    assert_eq!(versions([players]), [1, 2, 3]);
}

fn overtaken(nodes: &Nodes) {
    // Simulate a slow process that checks its handover directory late and ignores the stop signal until then.
    let script = "until [ -z \"$SLOW\" -o -e /tmp/go ]; do sleep 0.02; done; exec /sample-server game";
    let game = open(nodes, game(nodes).flags(BY_SIGNAL).flags("--stop-signal SIGWINCH").runs_script(script));
    let (old, players, docker) = (game.containers(), players(nodes, 1, 8080, 10), nodes.docker(HOME));
    let next = |known: &BTreeSet<String>| {
        wait::until("another program runs", WAIT_TIMEOUT, || {
            game.containers().difference(known).next().cloned().ok_or("none".to_owned())
        })
    };
    begin_update(nodes, 2, "--env-add SLOW=1");
    let second = next(&old);
    begin_update(nodes, 3, "");
    let third = next(&old.into_iter().chain([second.clone()]).collect());
    let outcome = docker.ok_args(&["exec", &second, "sh", "-c", "busybox readlink $GANTRY_HANDOVER/outcome"]);
    assert_eq!(outcome.trim(), "kept");
    docker.ok(&format!("exec {third} busybox touch /tmp/go"));
    wait::until("the third one answers", WAIT_TIMEOUT, || {
        wait::that(nodes.from_outside("http://NODE2:8080/").ends_with("version=3\n"), "no")
    });
    assert_eq!(versions([players])[0], 1);
    docker.try_run(["kill", &second, &third]);
}

/// Extracts the example script from docs/guides/live-updates.md.
fn tutorial_script() -> &'static str {
    let page = include_str!("../../../docs/guides/live-updates.md");
    page.split("```sh\n").nth(1).and_then(|rest| rest.split("```").next()).expect("a script")
}

fn script(nodes: &Nodes) {
    let (file, script) = (nodes.path("compose.yaml"), nodes.path("count.sh"));
    std::fs::write(&script, tutorial_script()).expect("the script");
    let up = |version: u64| {
        let text = format!(
            "name: app\nservices:\n  count:\n    image: {}\n    command: sh /count.sh\n    environment: [V={version}]\n    \
             configs: [count.sh]\n    deploy: {{update_config: {{monitor: 100ms}}}}\n    \
             x-gantry: {{handover: {{ask: SIGUSR1, timeout: 5s}}}}\nconfigs: {{count.sh: {{file: {}}}}}\n",
            image(nodes),
            script.display()
        );
        std::fs::write(&file, text).expect("the Compose file");
        nodes.cli(1).ok(&format!("compose -f {} up", file.display()));
        wait::until("one container runs, and says its generation", WAIT_TIMEOUT, || {
            let (number, id) = nodes.try_container_of("app_count")?;
            let said = nodes.docker(number).ok(&format!("logs {id}"));
            wait::that(said.trim() == format!("generation {version}"), said).map(|()| (number, id))
        })
    };
    let all = [1, 2, 2, 3].map(up);
    assert!(all.iter().all(|(number, _)| *number == all[0].0), "{all:?}");
    assert_eq!(all[1], all[2], "an unchanged file has replaced the container");
    nodes.cli(1).ok(&format!("compose -f {} down", file.display()));
    assert_nothing_is_left(nodes);
}

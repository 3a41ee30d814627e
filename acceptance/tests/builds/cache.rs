//! Build cache reuse and pruning.

use crate::builds::Fixture;
use crate::builds::project::Project;
use acceptance::docker::Docker;
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use std::process::Command;
use std::time::{Duration, SystemTime};

/// The tests in this module.
pub const CASES: &[Case<Fixture>] = &[
    case("only_what_has_changed_runs_again", only_what_has_changed_runs_again),
    full("builds_at_the_same_time_share_their_steps", builds_at_the_same_time_share_their_steps),
    case("the_cache_can_be_seen_and_removed", the_cache_can_be_seen_and_removed),
    full("a_prune_takes_the_files_from_the_disk", a_prune_takes_the_files_from_the_disk),
    case(
        "caches_outside_the_node_save_the_steps_of_others",
        caches_outside_the_node_save_the_steps_of_others,
    ),
    full("equal_inputs_give_equal_images", equal_inputs_give_equal_images),
    full("a_prune_leaves_what_is_within_its_limits", a_prune_leaves_what_is_within_its_limits),
    full("a_prune_makes_as_much_room_as_is_asked_for", a_prune_makes_as_much_room_as_is_asked_for),
];

/// Counts the cached steps in the progress output.
fn cached(told: &str) -> usize {
    told.lines().filter(|line| line.ends_with(" CACHED")).count()
}

/// Returns whether `/system/df` lists a build cache record containing `word`.
fn is_kept(docker: &Docker, word: &str) -> bool {
    let usage = docker.get("system/df").expect("the use of the disk");
    let mut records = usage["BuildCache"].as_array().into_iter().flatten();
    records.any(|record| record["Description"].as_str().is_some_and(|text| text.contains(word)))
}

fn only_what_has_changed_runs_again(bench: &Fixture) {
    let docker = bench.docker();
    let text = format!(
        "FROM {IMAGE}\nRUN echo changed-1 >/one\nCOPY a /a\nRUN echo two >/two\nCOPY b /b\nRUN echo three\n"
    );
    let project = Project::new(&text).with("a", "1").with("b", "1");
    project.build(&docker, "");
    // FROM counts, too.
    assert_eq!(cached(&project.build(&docker, "")), 6);
    let project = project.with("b", "2");
    assert_eq!(cached(&project.build(&docker, "")), 4);
    assert_eq!(cached(&project.build(&bench.gantry(), "")), 6, "Gantry's own client shares the cache");
    assert_eq!(cached(&project.build(&docker, "--no-cache")), 1);
    bench.nodes.kill_daemon(1);
    bench.nodes.start_daemon(1);
    assert_eq!(cached(&project.build(&docker, "")), 6, "the cache survives a restart");
}

fn builds_at_the_same_time_share_their_steps(bench: &Fixture) {
    let docker = bench.docker();
    let text = format!(
        "FROM {IMAGE}\nRUN --mount=type=cache,target=/runs sleep 1; echo x >>/runs/shared; wc -l </runs/shared >/count\n"
    );
    let projects = [Project::new(&text), Project::new(&text), Project::new(&text)];
    std::thread::scope(|scope| {
        for (number, project) in projects.iter().enumerate() {
            let docker = docker.clone();
            scope.spawn(move || project.build(&docker, &format!("-t shared:{number}")));
        }
    });
    for number in 0..3 {
        assert_eq!(docker.ok(&format!("run --rm shared:{number} cat /count")), "1", "the step ran once");
    }
}

fn the_cache_can_be_seen_and_removed(bench: &Fixture) {
    let docker = bench.docker();
    let text = format!(
        "FROM {IMAGE}\nRUN echo seen-and-removed >/f\nRUN --mount=type=cache,target=/seen true\nCOPY a /a\n"
    );
    let project = Project::new(&text).with("a", "1");
    project.build(&docker, "");
    let listed = docker.ok("buildx du --verbose");
    assert!(listed.contains("seen-and-removed") && listed.contains("cached mount /seen"), "{listed}");
    assert!(listed.contains(" context ") || listed.contains("\tcontext "), "{listed}");
    assert!(!listed.contains('\0'), "{listed:?}");
    assert!(docker.ok("system df").contains("Build Cache"));
    assert!(is_kept(&docker, "seen-and-removed"));
    docker.ok("builder prune --all --force");
    assert!(!is_kept(&docker, "seen-and-removed"));
    let listed = docker.ok("buildx du --verbose");
    assert!(!listed.contains("seen-and-removed"), "{listed}");
    assert_eq!(cached(&project.build(&docker, "")), 1);
}

fn a_prune_takes_the_files_from_the_disk(bench: &Fixture) {
    let docker = bench.docker();
    let text = format!("FROM {IMAGE}\nRUN --mount=type=cache,target=/c touch /pruned-step /c/pruned-mount\n");
    Project::new(&text).build(&docker, "-o type=cacheonly");
    let data = bench.nodes.playground().node(1).expect("the node").data.clone();
    let found = || {
        // Ignore the exit code: `find` fails on directories that are being deleted in the background.
        let search = wait::output(Command::new("find").arg(&data).args(["-name", "pruned-*"]));
        String::from_utf8_lossy(&search.expect("start find").stdout).into_owned()
    };
    let before = found();
    assert!(before.contains("pruned-step") && before.contains("pruned-mount"), "{before}");
    docker.ok("buildx prune --force");
    wait::until("the files are gone", Duration::from_secs(10), || {
        let left = found();
        wait::that(left.is_empty(), left)
    });
}

fn caches_outside_the_node_save_the_steps_of_others(bench: &Fixture) {
    let registry = bench.nodes.registry();
    let dir = tempfile::tempdir().unwrap_or_else(|e| panic!("make a folder: {e}"));
    let text = format!(
        "FROM {IMAGE} AS made\nRUN sleep 0.1; echo made >/made\nRUN echo more >/more\n\
         FROM {IMAGE}\nCOPY a /a\nCOPY --from=made /made /made\nRUN echo last >/last\n"
    );
    let project = Project::new(&text).with("a", "1");
    let local = dir.path().display();
    for (client, docker) in [("docker", bench.docker()), ("gantry", bench.gantry())] {
        for (to, from) in [
            (
                format!("type=registry,ref={registry}/{client}/cache,mode=max"),
                format!("type=registry,ref={registry}/{client}/cache"),
            ),
            (format!("type=local,dest={local}/{client}"), format!("type=local,src={local}/{client}")),
            ("type=inline".to_owned(), format!("{registry}/{client}/inline")),
        ] {
            let name = format!("{registry}/{client}/inline");
            project.build(&docker, &format!("-t {name} --push --cache-to {to}"));
            docker.ok(&format!("rmi {name}"));
            // Clear the local cache to simulate a different node.
            bench.gantry().ok("builder prune --all --force");
            let told = project.build(&docker, &format!("-t other --cache-from {from}"));
            // Five steps, plus the FROM of the only required stage.
            assert_eq!(cached(&told), 6, "{client} {from}:\n{told}");
            assert_eq!(docker.ok("run --rm other cat /a /made /last"), "1made\nlast");
            bench.gantry().ok("rmi other");
            bench.gantry().ok("builder prune --all --force");
        }
        let same =
            project.try_build(&docker, &format!("-t {registry}/a --push --cache-to {registry}/a:latest"));
        assert!(same.code != 0 && same.err.contains("would replace the image"), "{same:?}");
        let told = project.build(&docker, &format!("--cache-from {registry}/no/such"));
        assert!(told.contains("importing cache manifest") && cached(&told) == 2, "{told}");
        bench.gantry().ok("builder prune --all --force");
    }
}

fn equal_inputs_give_equal_images(bench: &Fixture) {
    const EPOCH: &str = "--no-cache --build-arg SOURCE_DATE_EPOCH=1600000000";
    let old = SystemTime::UNIX_EPOCH + Duration::from_secs(1_500_000_000);
    let build = |docker: &Docker, text: &str, flags: &str| {
        let project = Project::new(text).with("a", "same");
        let sent = std::fs::File::open(project.path().join("a"));
        sent.and_then(|file| file.set_modified(old))
            .unwrap_or_else(|e| panic!("set the time of a file: {e}"));
        project.build(docker, &format!("-t equal {EPOCH} {flags}"));
        let made = docker.ok("inspect --format {{.Id}}:{{.Created}} equal");
        assert!(made.contains(":2020-09-13T12:26:40"), "{made}");
        made
    };
    for docker in [bench.docker(), bench.gantry()] {
        let twice = |text: &str, flags: &str| {
            let seconds =
                || SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |time| time.as_secs());
            let (first, begun) = (build(&docker, text, flags), seconds());
            let is_later = || wait::that(seconds() > begun, "the same second");
            wait::until("the clock moves on", Duration::from_secs(5), is_later);
            (first, build(&docker, text, flags))
        };
        let copied = format!("FROM {IMAGE}\nCOPY a /d/a\nWORKDIR /w\nENV A=1\n");
        let (first, second) = twice(&copied, "");
        assert_eq!(first, second);
        // Files created by RUN have the current time unless timestamps are rewritten.
        let made = format!("FROM {IMAGE}\nCOPY a /d/a\nRUN mkdir /e && cp /d/a /e/b\n");
        let (first, second) = twice(&made, "-o type=image,rewrite-timestamp=true");
        assert_eq!(first, second);
    }
}

/// Returns whether a fresh cache record, alone in the cache, survives a prune with `flags`.
fn outlives(docker: &Docker, flags: &str) -> bool {
    docker.ok("buildx prune --all --force");
    Project::new(&format!("FROM {IMAGE}\nRUN echo young-and-small >/f\n")).build(docker, "-o type=cacheonly");
    assert!(is_kept(docker, "young-and-small"));
    docker.ok(&format!("buildx prune --force {flags}"));
    is_kept(docker, "young-and-small")
}

fn a_prune_leaves_what_is_within_its_limits(bench: &Fixture) {
    let docker = bench.docker();
    assert!(outlives(&docker, "--filter until=1h"));
    assert!(outlives(&docker, "--max-used-space 1g"));
    assert!(!outlives(&docker, "--max-used-space 1"));
}

fn a_prune_makes_as_much_room_as_is_asked_for(bench: &Fixture) {
    let docker = bench.docker();
    assert!(outlives(&docker, "--min-free-space 1mb"));
    assert!(!outlives(&docker, "--min-free-space 1000tb"), "no disk has that much");
}

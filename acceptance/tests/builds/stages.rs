//! An external cache avoids rebuilding stages that the final image only copies from.

use crate::builds::Fixture;
use crate::builds::project::Project;
use acceptance::docker::Docker;
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use std::process::Command;

/// The tests in this module.
pub const CASES: &[Case<Fixture>] = &[
    full(
        "a_cache_without_a_stage_saves_it_until_it_changes",
        a_cache_without_a_stage_saves_it_until_it_changes,
    ),
    full("an_image_has_files_of_one_run_of_a_stage", an_image_has_files_of_one_run_of_a_stage),
    case("a_stage_on_the_node_counts_before_a_cache", a_stage_on_the_node_counts_before_a_cache),
    full("only_mode_max_has_the_layers_of_other_stages", only_mode_max_has_the_layers_of_other_stages),
];

/// Creates a project in which each executed step prints its name and adds a random UUID to the image.
fn project() -> Project {
    let run = |name: &str| format!("echo ran-$((1))-{name}; cat /proc/sys/kernel/random/uuid >>/drawn");
    let [tools, compile, pack, mount] = ["tools", "compile", "pack", "mount"].map(run);
    let text = format!(
        "FROM {IMAGE} AS tools\nRUN {tools}\n\
         FROM tools AS compiled\nARG LEVEL=1\nCOPY source /source\nRUN {compile}\n\
         FROM {IMAGE} AS packed\nCOPY --from=compiled /drawn /drawn\nRUN {pack}\n\
         FROM {IMAGE}\nCOPY first /first\nCOPY --from=packed /drawn /drawn\n\
         RUN --mount=from=compiled,target=/m --mount=type=cache,target=/c {mount}\nCOPY last /last\n"
    );
    Project::new(&text).with("source", "private-source").with("first", "1").with("last", "1")
}

/// Builds with an empty local cache. Returns the names of the executed steps and the UUIDs in the image.
fn build_anew(docker: &Docker, project: &Project, flags: &str) -> (String, String) {
    docker.ok("builder prune --all --force");
    let told = project.build(docker, &format!("-t staged {flags}"));
    let ran = ["tools", "compile", "pack", "mount"].into_iter();
    let ran: Vec<&str> = ran.filter(|name| told.contains(&format!("ran-1-{name}"))).collect();
    let drawn = docker.ok("run --rm staged cat /drawn");
    docker.ok("rmi staged");
    (ran.join(" "), drawn)
}

const ALL: &str = "tools compile pack mount";

fn a_cache_without_a_stage_saves_it_until_it_changes(bench: &Fixture) {
    let (dir, docker) = (tempfile::tempdir().expect("a folder"), bench.gantry());
    let to = |name: &str| format!("--cache-to type=local,dest={}/{name}", dir.path().display());
    let from = |name: &str| format!("--cache-from type=local,src={}/{name}", dir.path().display());
    let (ran, drawn) = build_anew(&bench.docker(), &project(), &to("first"));
    assert_eq!(ran, ALL);
    // A fully cached build exports an equivalent cache.
    let saved = (String::new(), drawn);
    assert_eq!(
        build_anew(&bench.docker(), &project(), &format!("{} {}", from("first"), to("second"))),
        saved
    );
    assert_eq!(build_anew(&docker, &project().with("last", "2"), &from("second")), saved);

    let moved = std::fs::read_to_string(project().path().join("Dockerfile")).expect("the Dockerfile");
    let moved = project().with("Dockerfile", &format!("FROM {IMAGE} AS other\n{moved}"));
    assert_eq!(build_anew(&docker, &moved, &from("second")), saved);

    for (reason, project, flags) in [
        ("a file of a stage", project().with("source", "other"), ""),
        ("an argument of a stage", project(), "--build-arg LEVEL=2"),
        ("a layer below the copy", project().with("first", "2"), ""),
        ("a stage that must run", project(), "--no-cache-filter tools"),
    ] {
        let (ran, drawn) = build_anew(&docker, &project, &format!("{} {flags}", from("second")));
        assert!(ran == ALL && drawn != saved.1, "{reason}: {ran}");
    }

    // Make the cache refer to missing layers.
    let blobs = std::fs::read_dir(dir.path().join("second/blobs/sha256")).expect("the blobs");
    for path in blobs.flatten().map(|blob| blob.path()) {
        if !std::fs::read(&path).expect("a blob").starts_with(b"{") {
            std::fs::remove_file(&path).expect("remove a layer");
        }
    }
    for docker in [docker, bench.docker()] {
        assert_eq!(build_anew(&docker, &project(), &from("second")).0, ALL);
    }
}

/// Creates a project with two stages that generate UUIDs. The image copies from the first stage, then from
/// the context, then from the stage `second`.
fn two_copies(second: &str) -> Project {
    let draw = "RUN cat /proc/sys/kernel/random/uuid >/drawn";
    let text = format!(
        "FROM {IMAGE} AS base\nFROM base AS one\n{draw}\nFROM one AS above\nRUN true\nFROM base AS two\n{draw}; true\n\
         FROM base\nCOPY --from=one /drawn /first\nCOPY between /between\nCOPY --from={second} /drawn /second\n"
    );
    Project::new(&text).with("between", "1")
}

fn an_image_has_files_of_one_run_of_a_stage(bench: &Fixture) {
    let (dir, docker) = (tempfile::tempdir().expect("a folder"), bench.gantry());
    let drawn = |project: &Project, cache: &str| {
        docker.ok("builder prune --all --force");
        project.build(&docker, &format!("-t staged {cache}={}", dir.path().display()));
        let drawn = ["first", "second"].map(|file| docker.ok(&format!("run --rm staged cat /{file}")));
        docker.ok("rmi staged");
        drawn
    };
    for second in ["one", "above", "two"] {
        let old = drawn(&two_copies(second), "--cache-to type=local,dest");
        let new = drawn(&two_copies(second).with("between", "2"), "--cache-from type=local,src");
        assert_ne!(new[1], old[1], "{second}");
        // The first stage is skipped only if the second copy does not depend on it.
        assert_eq!(new[0], *if second == "two" { &old[0] } else { &new[1] }, "{second}");
    }
}

fn a_stage_on_the_node_counts_before_a_cache(bench: &Fixture) {
    let (dir, docker) = (tempfile::tempdir().expect("a folder"), bench.gantry());
    let drawn = |flags: &str| {
        project().build(&docker, &format!("-t staged {flags}"));
        docker.ok("run --rm staged cat /drawn")
    };
    let old = drawn(&format!("--cache-to type=local,dest={}", dir.path().display()));
    let new = drawn("--no-cache");
    assert_ne!(new, old);
    assert_eq!(drawn(&format!("--cache-from type=local,src={}", dir.path().display())), new);
}

fn only_mode_max_has_the_layers_of_other_stages(bench: &Fixture) {
    let (dir, docker) = (tempfile::tempdir().expect("a folder"), bench.docker());
    let place = |name: &str| format!("{}/{name}", dir.path().display());
    let has_source = |name: &str| {
        let mut search = Command::new("sh");
        search.args(["-c", "zcat -f \"$0\"/blobs/sha256/* | grep -c private-source; true", &place(name)]);
        wait::stdout(&mut search) != "0"
    };
    let max = |name: &str| format!("--cache-to type=local,mode=max,dest={}", place(name));
    let from = |name: &str| format!("--cache-from type=local,src={}", place(name));
    let min = format!("--cache-to type=local,dest={}", place("min"));
    let both = project().try_build(&docker, &format!("{min} {}", max("max")));
    assert!(both.code != 0 && both.err.contains("must have the same mode"), "{both:?}");
    build_anew(&docker, &project(), &max("max"));
    build_anew(&docker, &project(), &min);
    assert_eq!((has_source("min"), has_source("max")), (false, true));
    // The re-exported cache includes the stages even though the build needed none of them.
    assert_eq!(build_anew(&docker, &project(), &format!("{} {}", from("max"), max("next"))).0, "");
    let changed = project().with("source", "other");
    assert_eq!(build_anew(&docker, &changed, &from("next")).0, "compile pack mount");
}

//! `docker build` flags and the other buildx subcommands.

use crate::builds::Fixture;
use crate::builds::project::Project;
use acceptance::children::ChildGuard;
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, case, full};
use acceptance::{http, wait};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<Fixture>] = &[
    full("flags_shape_the_steps", flags_shape_the_steps),
    full(
        "an_insecure_step_has_more_capabilities_if_it_is_allowed",
        an_insecure_step_has_more_capabilities_if_it_is_allowed,
    ),
    full(
        "an_old_client_limits_its_steps_and_names_a_cache",
        an_old_client_limits_its_steps_and_names_a_cache,
    ),
    full("steps_run_below_the_given_cgroup", steps_run_below_the_given_cgroup),
    case("questions_are_answered_without_a_build", questions_are_answered_without_a_build),
    full("a_result_goes_to_several_places_or_none", a_result_goes_to_several_places_or_none),
    full("a_step_has_the_nodes_network_if_it_is_allowed", a_step_has_the_nodes_network_if_it_is_allowed),
    full("a_foreign_step_says_what_to_install", a_foreign_step_says_what_to_install),
    full("buildx_shows_the_builder", buildx_shows_the_builder),
    full("progress_has_each_form", progress_has_each_form),
];

fn has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing in:\n{text}");
    }
}

fn flags_shape_the_steps(bench: &Fixture) {
    let text = format!(
        "FROM {IMAGE} AS kept\nRUN cat /proc/sys/kernel/random/uuid >/kept\n\
         FROM kept AS anew\nRUN cat /proc/sys/kernel/random/uuid >/anew; (cat /etc/hosts /proc/mounts /proc/net/dev; ulimit -n) >/seen\n\
         FROM anew\nRUN exit 1\n"
    );
    let project = Project::new("wrong").with("other/File", &text);
    for docker in [bench.docker(), bench.gantry()] {
        let arguments = format!(
            "-t shaped -f {}/other/File --target anew --no-cache-filter anew --add-host db=192.0.2.7 --shm-size 3m \
             --ulimit nofile=321:654 --network none",
            project.path().display()
        );
        let build = || {
            project.build(&docker, &arguments);
            ["kept", "anew", "seen"].map(|name| bench.gantry().ok(&format!("run --rm shaped cat /{name}")))
        };
        let (first, second) = (build(), build());
        assert!(first[0] == second[0] && first[1] != second[1], "{first:?} {second:?}");
        has(&first[2], &["192.0.2.7\tdb", "size=3072k", "\n321"]);
        assert!(!first[2].contains("eth0"), "{}", first[2]);
    }
    // Only `--pull` notices that the tag points to a different image in the registry.
    let (docker, base) = (bench.docker(), format!("{}/base:1", bench.nodes.registry()));
    Project::new(&format!("FROM {IMAGE}\nRUN echo there >/f\n"))
        .build(&docker, &format!("-o type=registry,name={base}"));
    Project::new(&format!("FROM {IMAGE}\nRUN echo here >/f\n")).build(&docker, &format!("-t {base}"));
    for (flag, expected) in [("", "here"), ("--pull", "there")] {
        Project::new(&format!("FROM {base}\n")).build(&docker, &format!("-t shaped {flag}"));
        assert_eq!(docker.ok("run --rm shaped cat /f"), expected);
    }
}

fn an_old_client_limits_its_steps_and_names_a_cache(bench: &Fixture) {
    let old = bench.debians().with("DOCKER_BUILDKIT", "0");
    let limited = Project::new(&format!(
        "FROM {IMAGE}\nRUN cd /sys/fs/cgroup; cat /proc/self/status memory.max memory/memory.limit_in_bytes >/seen; true\n"
    ));
    old.ok(&format!("build -t limited --memory 48m --cpuset-cpus 0 {}", limited.path().display()));
    has(&old.ok("run --rm limited cat /seen"), &["\n50331648", "Cpus_allowed_list:\t0\n"]);
    for (query, reason) in [
        ("squash=1", "squash is not supported"),
        ("isolation=hyperv", "Linux supports only"),
        ("memory=much", "an integer"),
    ] {
        let answer = http::request(old.socket(), "POST", &format!("/v1.41/build?{query}"), "");
        assert!(answer.status == 400 && answer.body.contains(reason), "{query}: {}", answer.body);
    }

    let drawn = Project::new(&format!("FROM {IMAGE}\nRUN cat /proc/sys/kernel/random/uuid >/drawn\n"));
    let name = format!("{}/drawn", bench.nodes.registry());
    drawn.build(&bench.docker(), &format!("-t {name} --push --cache-to type=inline"));
    let first = old.ok(&format!("run --rm {name} cat /drawn"));
    old.ok(&format!("rmi {name}"));
    bench.gantry().ok("builder prune --all --force");
    let caches = format!("{name},{name}:missing,{}", "7".repeat(64));
    let told = old.ok(&format!("build -t again --cache-from {caches} {}", drawn.path().display()));
    has(&told, &["drawn:missing; continuing without it"]);
    assert_eq!(old.ok("run --rm again cat /drawn"), first);
}

fn an_insecure_step_has_more_capabilities_if_it_is_allowed(bench: &Fixture) {
    let (docker, note) = (bench.docker(), "grep CapEff /proc/self/status | cut -f2");
    let project = Project::new(&format!(
        "FROM {IMAGE}\nRUN {note} >/usual\nRUN --security=insecure {note} >/insecure\n"
    ));
    let refused = project.try_build(&docker, "");
    assert!(refused.code != 0 && refused.err.contains("security.insecure"), "{}", refused.err);
    project.build(&docker, "-t capable --allow security.insecure");
    let [usual, insecure] = ["usual", "insecure"].map(|name| {
        u64::from_str_radix(&docker.ok(&format!("run --rm capable cat /{name}")), 16).expect("capabilities")
    });
    assert!(insecure & usual == usual && insecure != usual, "{insecure:x} beside {usual:x}");
}

fn steps_run_below_the_given_cgroup(bench: &Fixture) {
    // Descendants of the node's cgroup are removed with the node.
    let parent = format!("{}/steps", bench.nodes.playground().node(1).expect("the node").cgroup);
    let project = Project::new(&format!("FROM {IMAGE}\nRUN cat /proc/self/cgroup\n"));
    let told = project.build(&bench.docker(), &format!("--no-cache --cgroup-parent /{parent}"));
    // On cgroup v2, the cgroup namespace hides the path from the step.
    let is_made = Path::new("/sys/fs/cgroup").join(&parent).exists();
    assert!(told.contains(&format!(":/{parent}/")) || is_made, "{told}");
}

fn questions_are_answered_without_a_build(bench: &Fixture) {
    let project = Project::new(&format!(
        "# tools makes the tools\nFROM {IMAGE} as tools\n# LEVEL says how much\nARG LEVEL=3\nRUN exit $LEVEL\n"
    ));
    for docker in [bench.docker(), bench.gantry()] {
        let answer = project.try_build(&docker, "--check");
        assert_eq!(answer.code, 1, "{}", answer.err);
        has(&answer.out, &["FromAsCasing", "2 | >>> FROM"]);
        has(&project.build(&docker, "--call outline"), &["LEVEL", "says how much"]);
        has(&project.build(&docker, "--call targets"), &["tools (default)", "makes the tools"]);
    }
    // This registry is unreachable.
    let project =
        Project::new(&format!("FROM 127.0.0.1:1/x AS other\nARG OTHER\nFROM {IMAGE} AS own\nARG OWN\n"));
    for docker in [bench.docker(), bench.gantry()] {
        has(&project.build(&docker, "--call targets"), &["other", "own (default)"]);
        let outline = project.build(&docker, "--call outline");
        assert!(outline.contains("OWN") && !outline.contains("OTHER"), "{outline}");
        project.build(&docker, "--check --target own");
        has(&project.try_build(&docker, "--check").err, &["127.0.0.1:1"]);
    }
}

fn a_result_goes_to_several_places_or_none(bench: &Fixture) {
    let (docker, project) = (bench.docker(), Project::new("FROM scratch\nCOPY f /f\n").with("f", "one"));
    let images = docker.ok("images -qa");
    project.build(&docker, "-o type=cacheonly");
    assert_eq!(docker.ok("images -qa"), images);
    let (dir, archive) = (bench.nodes.path("several"), bench.nodes.path("several.tar"));
    let places = format!("-o type=local,dest={} -o type=tar,dest={}", dir.display(), archive.display());
    has(&project.build(&docker, &format!("{places} -o type=image,name=several")), &["CACHED"]);
    assert!(dir.join("f").exists() && archive.metadata().is_ok_and(|file| file.len() > 0));
    docker.ok("rmi several");
}

fn a_step_has_the_nodes_network_if_it_is_allowed(bench: &Fixture) {
    const ADDRESS: &str = "127.0.0.1:8420";
    let files = Project::new("").with("f", "from the node");
    let mut web = Command::new(acceptance::image::busybox());
    web.args(["httpd", "-f", "-p", ADDRESS, "-h"]).arg(files.path());
    let _web = ChildGuard(vec![bench.nodes.spawn_on(1, web)]);
    let connect = || bench.nodes.connect_on(1, ADDRESS).map_err(|error| error.to_string());
    wait::until("the server listens", Duration::from_secs(10), connect);
    let [usual, asking] = ["", "--network=host"]
        .map(|flag| Project::new(&format!("FROM {IMAGE}\nRUN {flag} wget -qO /f http://{ADDRESS}/f\n")));
    for docker in [bench.docker(), bench.gantry()] {
        for (project, reason) in [(&usual, "Connection refused"), (&asking, "network.host")] {
            let refused = project.try_build(&docker, "--no-cache");
            assert!(refused.code != 0 && refused.err.contains(reason), "{reason}: {}", refused.err);
        }
        for (project, flag) in [(&usual, "--network host"), (&asking, "--allow network.host")] {
            project.build(&docker, &format!("-t near --no-cache {flag}"));
            assert_eq!(docker.ok("run --rm near cat /f"), "from the node", "{flag}");
            docker.ok("rmi near");
        }
    }
}

/// No emulator exists for this platform.
fn a_foreign_step_says_what_to_install(bench: &Fixture) {
    let project = Project::new("FROM scratch\nCOPY --chmod=755 program /\nRUN [\"/program\"]\n")
        .with("program", "\x7fELF");
    let answer = project.try_build(&bench.docker(), "--platform linux/mips");
    has(&answer.err, &["cannot run linux/mips executables", "qemu-user-static"]);
}

fn buildx_shows_the_builder(bench: &Fixture) {
    let docker = bench.docker();
    has(&docker.ok("buildx ls"), &["default", "running", "linux/amd64"]);
    has(&docker.ok("buildx inspect"), &["Driver:", "linux/386"]);
}

fn progress_has_each_form(bench: &Fixture) {
    let project = Project::new(&format!("FROM {IMAGE}\nRUN echo 42\n"));
    let line = |form: &str| format!("build --no-cache --progress {form} {}", project.path().display());
    for docker in [bench.docker(), bench.gantry()] {
        let told = docker.try_run(line("rawjson").split(' ')).err;
        let read =
            |line| serde_json::from_str::<serde_json::Value>(line).unwrap_or_else(|e| panic!("{line}: {e}"));
        // The output is in base64.
        assert!(told.lines().map(read).any(|news| news["logs"][0]["data"] == "NDIK"), "{told}");
        let quiet = docker.try_run(line("quiet").split(' '));
        assert!(quiet.code == 0 && !quiet.err.contains("echo"), "{}", quiet.err);
        let (code, shown) = docker.typed(&line("tty"), "", b"");
        assert_eq!(code, 0, "{shown}");
        has(&shown, &["FINISHED", "=> [2/2] RUN echo 42"]);
    }
}

//! Dockerfile instructions and the images they produce.

use crate::builds::Fixture;
use crate::builds::project::Project;
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, case, full};

/// The tests in this module.
pub const CASES: &[Case<Fixture>] = &[
    case("stages_give_files_to_each_other", stages_give_files_to_each_other),
    case("all_clients_build_the_same_image", all_clients_build_the_same_image),
    case("the_configuration_is_what_the_dockerfile_says", the_configuration_is_what_the_dockerfile_says),
    full("archives_and_texts_become_files", archives_and_texts_become_files),
    case("mounts_of_a_step_leave_nothing_in_the_image", mounts_of_a_step_leave_nothing_in_the_image),
    case("no_cache_clears_cache_mounts_once", no_cache_clears_cache_mounts_once),
    case("check_reports_warnings_with_the_error", check_reports_warnings_with_the_error),
    full(
        "oversized_dockerfiles_and_ignore_files_are_rejected",
        oversized_dockerfiles_and_ignore_files_are_rejected,
    ),
    case("a_mistake_is_shown_in_its_line", a_mistake_is_shown_in_its_line),
    full("a_dockerfile_has_its_own_list_of_ignored_files", a_dockerfile_has_its_own_list_of_ignored_files),
    full("only_dockers_front_end_can_be_named", only_dockers_front_end_can_be_named),
    full("stages_can_form_a_long_chain", stages_can_form_a_long_chain),
];

fn stages_give_files_to_each_other(bench: &Fixture) {
    let docker = bench.docker();
    let project = Project::new(&format!(
        "FROM {IMAGE} AS tools\nRUN echo tool >/tool\n\
         FROM {IMAGE} AS unused\nRUN exit 1\n\
         FROM {IMAGE}\nCOPY --from=tools /tool /own/\nCOPY --chown=user --chmod=640 data /own/\nRUN cat /own/tool /own/data >/both\nCMD cat /both\n"
    ))
    .with("data", "data\n");
    let told = project.build(&docker, "-t stages");
    assert!(!told.contains("exit 1"), "a stage that nobody needs has run:\n{told}");
    assert_eq!(docker.ok("run --rm stages"), "tool\ndata");
    assert_eq!(docker.ok("run --rm stages stat -c %U:%a /own/data"), "user:640");
}

fn all_clients_build_the_same_image(bench: &Fixture) {
    let project = Project::new(&format!("FROM {IMAGE}\nCOPY a /a\nRUN cat /a >/b\nENV A=1\n")).with("a", "a");
    let stock = bench.docker();
    project.build(&stock, "-t same:stock");
    project.build(&bench.gantry(), "-t same:own");
    project.build(&bench.debians(), "-t same:session");
    let classic = bench.debians().with("DOCKER_BUILDKIT", "0");
    let told = classic.ok(&format!("build -t same:classic {}", project.path().display()));
    assert!(told.contains("Successfully tagged same:classic"), "{told}");
    let id = |name: &str| stock.ok(&format!("inspect --format {{{{.Id}}}} {name}"));
    for name in ["same:own", "same:classic", "same:session"] {
        assert_eq!(id(name), id("same:stock"), "{name}");
    }
}

fn the_configuration_is_what_the_dockerfile_says(bench: &Fixture) {
    let docker = bench.docker();
    let project = Project::new(
        "ARG BASE\nFROM $BASE\nARG V=2\nENV A=$V B=\"x y\"\nLABEL l=\"$V\"\nWORKDIR /w\nUSER user\nEXPOSE 80\nVOLUME /v\n\
         STOPSIGNAL 9\nENTRYPOINT [\"cat\"]\nCMD [\"/w/f\"]\nCOPY <<EOF f\n$A\nEOF\n",
    );
    project.build(&docker, &format!("-t config --build-arg BASE={IMAGE} --build-arg V=3 --label m=n"));
    let config = docker.inspect("config")["Config"].clone();
    assert_eq!(config["Labels"], serde_json::json!({ "l": "3", "m": "n" }));
    assert_eq!((&config["User"], &config["WorkingDir"]), (&"user".into(), &"/w".into()));
    assert_eq!(config["StopSignal"], "9");
    assert!(config["Volumes"]["/v"].is_object() && config["ExposedPorts"]["80/tcp"].is_object(), "{config}");
    assert_eq!(docker.ok("run --rm config"), "3");
    assert!(docker.ok("history --no-trunc config").contains("ENTRYPOINT [\"cat\"]"));
}

fn archives_and_texts_become_files(bench: &Fixture) {
    let docker = bench.docker();
    let project = Project::new(&format!(
        "FROM {IMAGE}\nADD files.tar /in/\nCOPY --parents a/*/c.txt /p/\nCOPY --exclude=*.md a /q/\nRUN <<EOF\nfind /in /p /q -type f | sort >/list\nEOF\n"
    ))
    .with("a/b/c.txt", "c")
    .with("a/d.md", "d")
    .with("e", "e");
    let mut tar = std::process::Command::new("tar");
    tar.args(["-C"]).arg(project.path()).args(["-cf"]).arg(project.path().join("files.tar")).arg("e");
    let packed = acceptance::wait::output(&mut tar);
    assert!(packed.is_ok_and(|output| output.status.success()), "{tar:?}");
    project.build(&docker, "-t files");
    assert_eq!(docker.ok("run --rm files cat /list"), "/in/e\n/p/a/b/c.txt\n/q/b/c.txt");
}

fn mounts_of_a_step_leave_nothing_in_the_image(bench: &Fixture) {
    let docker = bench.docker();
    let project = Project::new(&format!(
        "FROM {IMAGE}\nRUN --mount=type=bind,target=/ctx --mount=type=tmpfs,target=/tmpfs --mount=type=cache,target=/kept \
         cp /ctx/a /a && echo x >/tmpfs/x && echo y >>/kept/y && wc -l </kept/y >/count\n"
    ))
    .with("a", "a");
    project.build(&docker, "-t mounts --no-cache");
    assert_eq!(docker.ok("run --rm mounts cat /a /count"), "a1");
    assert!(!docker.ok("run --rm mounts ls /").lines().any(|name| matches!(name, "ctx" | "tmpfs" | "kept")));
    project.with("a", "changed").build(&docker, "-t mounts");
    assert_eq!(docker.ok("run --rm mounts cat /count"), "2", "the cache outlives the build");
}

fn no_cache_clears_cache_mounts_once(bench: &Fixture) {
    let step =
        |id: &str| format!("RUN --mount=type=cache,id={id},target=/c echo >>/c/n && wc -l </c/n >/{id}\n");
    let (a, b) = (step("a"), step("b"));
    let project = Project::new(&format!(
        "FROM {IMAGE} AS first\n{a}{a}RUN head -c9 /dev/urandom >/new\nFROM first\n{b}"
    ));
    for (flag, counts) in [("", "2\n1"), ("--no-cache-filter first", "2\n2"), ("--no-cache", "2\n1")] {
        project.build(&bench.gantry(), &format!("-t counts {flag}"));
        assert_eq!(bench.gantry().ok("run --rm counts cat /a /b"), counts, "{flag}");
    }
}

fn check_reports_warnings_with_the_error(bench: &Fixture) {
    for (dockerfile, warning, error) in [
        ("ARG B\nFROM $B\n", "InvalidDefaultArgInFrom", "should not be blank"),
        ("FROM scratch as a\nEXPOSE nonsense\n", "FromAsCasing", "nonsense"),
    ] {
        for docker in [bench.docker(), bench.gantry()] {
            let answer = Project::new(dockerfile).try_build(&docker, "--call check,ignorestatus=true");
            assert!(
                answer.code != 0 && answer.out.contains(warning) && answer.err.contains(error),
                "{}{}",
                answer.out,
                answer.err
            );
        }
    }
}

fn oversized_dockerfiles_and_ignore_files_are_rejected(bench: &Fixture) {
    let padding = format!("#{}\n", "x".repeat(1023)).repeat(16 * 1024);
    for project in [
        Project::new(&format!("FROM {IMAGE}\n{padding}USER 1000\n")),
        Project::new(&format!("FROM {IMAGE}\nCOPY . /\n")).with(".dockerignore", &format!("{padding}key\n")),
    ] {
        for buildkit in ["1", "0"] {
            let docker = bench.docker().with("DOCKER_BUILDKIT", buildkit);
            let error = docker.fails(&format!("build {}", project.path().display())).err;
            assert!(error.contains("larger than the limit of 16777216 bytes"), "{error}");
        }
    }
}

fn a_mistake_is_shown_in_its_line(bench: &Fixture) {
    let broken = Project::new(&format!("FROM {IMAGE}\nRUN echo before; exit 7\nCMD x\n"));
    let wrong = Project::new(&format!("FROM {IMAGE}\nFOO bar\n"));
    for docker in [bench.docker(), bench.gantry()] {
        let answer = broken.try_build(&docker, "");
        assert_ne!(answer.code, 0);
        for expected in ["before", "exit code: 7", "2 | >>> RUN echo before; exit 7"] {
            assert!(answer.err.contains(expected), "{expected}: {}", answer.err);
        }
        let answer = wrong.try_build(&docker, "");
        assert_ne!(answer.code, 0);
        for expected in ["unknown instruction: FOO", ">>> FOO bar"] {
            assert!(answer.err.contains(expected), "{expected}: {}", answer.err);
        }
    }
}

fn a_dockerfile_has_its_own_list_of_ignored_files(bench: &Fixture) {
    let project = Project::new(&format!("FROM {IMAGE}\nCOPY *.txt /in/\n"));
    let project = project.with("a.txt", "a").with("b.txt", "b");
    let project = project.with(".dockerignore", "a.txt").with("Dockerfile.dockerignore", "b.txt");
    for docker in [bench.docker(), bench.gantry()] {
        project.build(&docker, "-t ignoring");
        assert_eq!(docker.ok("run --rm ignoring ls /in"), "a.txt");
    }
}

fn only_dockers_front_end_can_be_named(bench: &Fixture) {
    let docker = bench.docker();
    let naming = |front_end: &str| {
        Project::new(&format!("# syntax={front_end}\nFROM {IMAGE}\nCOPY --link f /d/f\n")).with("f", "linked")
    };
    naming("docker/dockerfile:1").build(&docker, "-t linked");
    assert_eq!(docker.ok("run --rm linked cat /d/f"), "linked");
    let answer = naming("example.org/other:1").try_build(&docker, "");
    assert_ne!(answer.code, 0);
    for expected in ["is not supported", "1 | >>> # syntax=example.org/other:1"] {
        assert!(answer.err.contains(expected), "{expected}: {}", answer.err);
    }
}

fn stages_can_form_a_long_chain(bench: &Fixture) {
    const COUNT: usize = 60;
    let mut text = format!("FROM {IMAGE} AS s0\nCOPY f /f\n");
    for number in 1..COUNT {
        text += &format!("FROM {IMAGE} AS s{number}\nCOPY --from=s{} /f /f\n", number - 1);
    }
    let project = Project::new(&text).with("f", "from the first");
    for docker in [bench.docker(), bench.gantry()] {
        project.build(&docker, "-t chain --no-cache");
        assert_eq!(docker.ok("run --rm chain cat /f"), "from the first");
    }
}

//! Client-provided build inputs: secrets, SSH agents, named contexts and other builds.

use crate::builds::Fixture;
use crate::builds::project::Project;
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use std::process::Command;

/// The tests in this module.
pub const CASES: &[Case<Fixture>] = &[
    case("a_secret_is_seen_by_its_step_only", a_secret_is_seen_by_its_step_only),
    full("contexts_can_have_names", contexts_can_have_names),
    full("a_file_that_is_missing_may_be_ignored", a_file_that_is_missing_may_be_ignored),
    full("projects_that_look_alike_keep_their_files", projects_that_look_alike_keep_their_files),
    case("bake_builds_targets_from_each_other", bake_builds_targets_from_each_other),
    case("compose_builds_and_runs_an_application", compose_builds_and_runs_an_application),
];

fn a_secret_is_seen_by_its_step_only(bench: &Fixture) {
    const SECRET: &str = "treasure-7f3a91";
    let project = Project::new(&format!(
        "FROM {IMAGE}\nRUN --mount=type=secret,id=word,required=true wc -c </run/secrets/word >/length\n\
         RUN --mount=type=secret,id=word,env=WORD test \"$WORD\" = \"$(printf treasure-; printf 7f3a91)\"\n"
    ));
    let word = bench.nodes.path("word");
    std::fs::write(&word, SECRET).unwrap_or_else(|e| panic!("write {}: {e}", word.display()));
    for docker in [bench.docker(), bench.gantry()] {
        project.build(&docker, &format!("-t secret --no-cache --secret id=word,src={}", word.display()));
        assert_eq!(docker.ok("run --rm secret cat /length"), SECRET.len().to_string());
    }
    let answer = project.try_build(&bench.docker(), "--no-cache");
    assert!(answer.code != 0 && answer.err.contains("word"), "{}", answer.err);
    let node = bench.nodes.playground().node(1).unwrap_or_else(|e| panic!("{e}")).clone();
    let mut search = Command::new("grep");
    let found = wait::output(search.args(["-rl", SECRET]).args([&node.data, &node.run, &node.log]));
    let found = found.unwrap_or_else(|e| panic!("start grep: {e}"));
    assert_eq!(String::from_utf8_lossy(&found.stdout), "", "files with the secret");
}

fn contexts_can_have_names(bench: &Fixture) {
    let other = Project::new("").with("f", "other").with("private", "p").with(".dockerignore", "[^f]*");
    let project = Project::new(&format!(
        "FROM {IMAGE}\nCOPY --from=more / /more\nCOPY --from=base /sample-server /s\n"
    ));
    for docker in [bench.docker(), bench.gantry(), bench.gantry().with("GANTRY_REMOTE", "1")] {
        let arguments = format!(
            "-t named --build-context more={} --build-context base=docker-image://{IMAGE}",
            other.path().display()
        );
        project.build(&docker, &arguments);
        assert_eq!(docker.ok("run --rm named cat /more/f"), "other");
        assert_eq!(docker.ok("run --rm named ls -A /more"), "f");
    }
}

fn a_file_that_is_missing_may_be_ignored(bench: &Fixture) {
    for docker in [bench.docker(), bench.gantry()] {
        for (source, is_ignored) in [("./dist/app", true), ("absent", false), ("--from=base dist/app", false)]
        {
            let project = Project::new(&format!("FROM {IMAGE} AS base\nFROM {IMAGE}\nCOPY {source} /app\n"));
            let project = project.with("dist/app", "a").with(".dockerignore", "dist\n!dist/kept");
            let told = project.try_build(&docker, "").err;
            assert!(told.contains("\": not found"), "{told}");
            assert_eq!(told.contains("not found: .dockerignore excludes it"), is_ignored, "{told}");
        }
    }
}

/// The client sends only the context's basename and file sizes and mtimes, all of which can match across
/// projects.
fn projects_that_look_alike_keep_their_files(bench: &Fixture) {
    let docker = bench.docker();
    let text = format!("FROM {IMAGE}\nCOPY f /f\n");
    let projects = Project::new("").with("a/same/Dockerfile", &text).with("b/same/Dockerfile", &text);
    let projects = projects.with("a/same/f", "one").with("b/same/f", "two");
    let now = std::time::SystemTime::now();
    for (project, content) in [("a", "one"), ("b", "two")] {
        let dir = projects.path().join(project).join("same");
        let dated = std::fs::File::open(dir.join("f")).and_then(|file| file.set_modified(now));
        assert!(dated.is_ok(), "{dated:?}");
        docker.ok(&format!("build -t alike {}", dir.display()));
        assert_eq!(docker.ok("run --rm alike cat /f"), content);
    }
}

fn bake_builds_targets_from_each_other(bench: &Fixture) {
    let docker = bench.docker();
    let project = Project::new(&format!("FROM {IMAGE}\nRUN echo lower >/f\n"))
        .with("upper/Dockerfile", "FROM lower\nRUN cat /f /f >/g\n")
        .with(
            "docker-bake.json",
            r#"{"target":{"lower":{"context":"."},"upper":{"context":"upper","contexts":{"lower":"target:lower"},"tags":["baked"]}}}"#,
        );
    let mut bake = docker.command(["buildx", "bake", "--allow=fs.read=*", "--progress=plain", "upper"]);
    let output =
        wait::output(bake.current_dir(project.path())).unwrap_or_else(|e| panic!("start docker: {e}"));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(docker.ok("run --rm baked cat /g"), "lower\nlower");
}

fn compose_builds_and_runs_an_application(bench: &Fixture) {
    let docker = bench.docker();
    let file = "services: {web: {build: {context: ., args: {WHO: built-for-it}}, command: cat /who}}\n";
    let project =
        Project::new(&format!("FROM {IMAGE}\nARG WHO\nRUN echo $WHO >/who\n")).with("compose.yaml", file);
    let run = |words: &[&str]| {
        let mut compose = docker.command([&["compose", "-p", "built"][..], words].concat());
        let output = wait::output(compose.current_dir(project.path()));
        acceptance::docker::answer(output.unwrap_or_else(|e| panic!("start docker compose: {e}")))
    };
    let up = run(&["up", "--build", "--no-log-prefix"]);
    let down = run(&["down", "--rmi", "all"]);
    assert!(up.code == 0 && up.out.contains("built-for-it"), "{}{}", up.out, up.err);
    assert_eq!(down.code, 0, "{}", down.err);
}

//! Small Dockerfiles give the images that BuildKit makes of them.
//!
//! A file in `dockerfiles/` has many samples. Each begins with `=== ` and what it shows. Lines with `$ ` are a script that makes its
//! context, and a line with `> ` has arguments for the build. The Dockerfile follows. After `---` stands what Docker 28.5.2 has made.
//! With `GANTRY_ASK_DOCKER=1`, Debian's newest Docker builds the samples, and that part is written anew.

mod snapshot;

use crate::builds::Fixture;
use crate::builds::project::Project;
use acceptance::bench::dockerd::Dockerd;
use acceptance::docker::Docker;
use acceptance::image::{Image, Rootfs};
use acceptance::suite::{Case, full};
use acceptance::{forky, wait};
use snapshot::ImageSnapshot;
use std::path::Path;
use std::process::Command;

/// The cases.
pub const CASES: &[Case<Fixture>] = &[
    full("words_are_read_as_by_buildkit", |bench| samples(bench, "words.txt")),
    full("files_are_copied_as_by_buildkit", |bench| samples(bench, "copy.txt")),
    full("commands_run_as_with_buildkit", |bench| samples(bench, "run.txt")),
    full("images_are_configured_as_by_buildkit", |bench| samples(bench, "config.txt")),
];

const TITLE: &str = "=== ";
const RESULT: &str = "---\n";
const APPLETS: &str =
    "sh awk cat chmod chown cp echo env false grep id ln ls mkdir mkfifo mv pwd rm sort stat touch true wc";

fn samples(bench: &Fixture, name: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/builds/dockerfiles").join(name);
    let text = std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("read {}: {e}", path.display()));
    let text = format!("\n{text}");
    let parts = text.split(&format!("\n{TITLE}")).skip(1).map(str::to_owned).collect::<Vec<_>>();
    let samples: Vec<_> = parts.iter().map(|part| part.split_once(RESULT).unwrap_or((part, ""))).collect();
    assert!(!samples.is_empty(), "{} has no samples", path.display());
    if std::env::var_os("GANTRY_ASK_DOCKER").is_some() {
        let recorded = record(bench, samples.iter().map(|(sample, _)| *sample));
        return std::fs::write(&path, recorded).unwrap_or_else(|e| panic!("write {}: {e}", path.display()));
    }
    // The second client would find all steps of the first one.
    let clients = [("docker", bench.docker(), ""), ("gantry", bench.gantry(), "--no-cache")];
    let (base, mut wrong) = (import_base(&clients[0].1), Vec::new());
    for (sample, expected) in samples {
        for (client, docker, flags) in &clients {
            let (made, told) = build(docker, flags, sample, &base);
            if made.trim() != expected.trim() {
                wrong.push(format!(
                    "{client} build: {sample}expected:\n{}\nmade:\n{made}{told}",
                    expected.trim()
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{} builds differ:\n{}", wrong.len(), wrong.join("\n"));
}

/// The text of a file with these samples.
fn record<'a>(bench: &Fixture, samples: impl Iterator<Item = &'a str>) -> String {
    let tree = forky::docker();
    let netns = bench.nodes.playground().netns(1).unwrap_or_else(|e| panic!("{e}"));
    let dockerd =
        Dockerd::start_from(&tree, &netns, &bench.nodes.registry()).unwrap_or_else(|e| panic!("{e}"));
    let docker = bench.docker().at(&dockerd.socket());
    let base = import_base(&docker);
    let recorded = samples.map(|sample| {
        format!("{TITLE}{}\n{RESULT}{}", sample.trim_end(), build(&docker, "", sample, &base).0)
    });
    recorded.collect::<Vec<_>>().join("\n")
}

fn import_base(docker: &Docker) -> ImageSnapshot {
    let rootfs = Rootfs::with_busybox(&APPLETS.split(' ').collect::<Vec<_>>()).finish();
    Image::new(&rootfs).change("ENV PATH=/bin").change(r#"CMD ["sh"]"#).import(docker, "base");
    ImageSnapshot::capture(docker, "base:latest")
}

/// What a sample makes, and what the client has said if it fails.
fn build(docker: &Docker, flags: &str, sample: &str, base: &ImageSnapshot) -> (String, String) {
    let lines = || sample.lines().skip(1);
    let marked = |mark| lines().filter_map(|line| line.strip_prefix(mark)).collect::<Vec<_>>().join("\n");
    let dockerfile = lines().filter(|line| !line.starts_with("$ ") && !line.starts_with("> "));
    let project = Project::new(&(dockerfile.collect::<Vec<_>>().join("\n") + "\n"));
    let mut script = Command::new("sh");
    script.args(["-ec", &format!("umask 022\n{}", marked("$ "))]).current_dir(project.path());
    assert!(wait::output(&mut script).is_ok_and(|output| output.status.success()), "{script:?}");
    let arguments = marked("> ").replace("CONTEXT", &project.path().display().to_string());
    let answer = project.try_build(docker, &format!("-t made {flags} {arguments}"));
    match answer.code {
        0 => (ImageSnapshot::capture(docker, "made:latest").beyond(base), String::new()),
        _ => ("fails\n".to_owned(), answer.err.lines().last().unwrap_or_default().to_owned()),
    }
}

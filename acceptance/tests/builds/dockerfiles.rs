//! Snapshot tests that compare images built from small Dockerfiles with BuildKit's output.
//!
//! Each file in `dockerfiles/` holds many samples. A sample starts with `=== ` and a title. Lines starting
//! with `$ ` form a script that creates the context, and a line starting with `> ` holds build arguments. The
//! Dockerfile follows, then `---` and the result from Docker 28.5.2. Set `GANTRY_ASK_DOCKER=1` to regenerate
//! the results with Debian's latest Docker.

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

/// The tests in this module.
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
    // Without `--no-cache`, the second client would reuse the first one's results.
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

/// Builds the samples with Docker and returns the new snapshot file contents.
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

/// Builds a sample. Returns its snapshot and, on failure, the client's output.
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

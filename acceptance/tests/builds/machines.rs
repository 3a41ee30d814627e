//! Reproducibility and cache sharing between two independent nodes.

use crate::builds::Fixture;
use crate::builds::project::Project;
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, full};
use acceptance::wait;
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<Fixture>] = &[
    full("two_nodes_build_equal_images_from_equal_inputs", two_nodes_build_equal_images_from_equal_inputs),
    full("a_node_uses_the_cache_that_another_has_written", a_node_uses_the_cache_that_another_has_written),
];

/// Starts two nodes and returns them with the reference of a base image in their registry.
fn pair() -> (Nodes, String) {
    let nodes = Nodes::up(2);
    let base = format!("{}/{IMAGE}", nodes.registry());
    nodes.import_sample(1);
    nodes.docker(1).ok(&format!("tag {IMAGE} {base}"));
    nodes.docker(1).ok(&format!("push {base}"));
    (nodes, base)
}

fn two_nodes_build_equal_images_from_equal_inputs(bench: &Fixture) {
    let (nodes, base) = pair();
    let text = format!("FROM {base}\nCOPY a /d/a\nWORKDIR /w\nRUN mkdir /e && cp /d/a /e/b\n");
    let digests = |number: usize| {
        let name = format!("{}/equal{number}:1", nodes.registry());
        let output = format!("-o type=image,name={name},push=true,rewrite-timestamp=true");
        let (project, docker) = (Project::new(&text).with("a", "same"), bench.docker_of(&nodes, number));
        project.build(&docker, &format!("--build-arg SOURCE_DATE_EPOCH=1600000000 {output}"));
        let image = docker.inspect(&name);
        let pushed = image["RepoDigests"][0].as_str().and_then(|name| name.split_once('@'));
        (image["Id"].clone(), pushed.expect("a digest in the registry").1.to_owned())
    };
    let seconds = || jiff::Timestamp::now().as_second();
    let (first, ended) = (digests(1), seconds());
    wait::until("the clock moves on", Duration::from_secs(5), || {
        wait::that(seconds() > ended, "the same second")
    });
    assert_eq!(digests(2), first);
}

fn a_node_uses_the_cache_that_another_has_written(bench: &Fixture) {
    let (nodes, base) = pair();
    let (registry, dir) = (nodes.registry(), nodes.path("cache").display().to_string());
    let [writer, reader] = [1, 2].map(|number| bench.docker_of(&nodes, number));
    for (kind, to, from) in [
        (
            "registry",
            format!("type=registry,ref={registry}/cache"),
            format!("type=registry,ref={registry}/cache"),
        ),
        ("local", format!("type=local,dest={dir}"), format!("type=local,src={dir}")),
        ("inline", "type=inline".to_owned(), format!("{registry}/inline")),
    ] {
        // A cache miss produces a different UUID.
        let draw = "cat /proc/sys/kernel/random/uuid";
        let text = format!("FROM {base}\nRUN {draw} >/{kind}\nCOPY a /a\nRUN {draw} >>/{kind}\n");
        let project = || Project::new(&text).with("a", "same");
        project().build(&writer, &format!("-t {registry}/{kind} --push --cache-to {to}"));
        let written = writer.ok(&format!("run --rm {registry}/{kind} cat /{kind}"));
        let told = project().build(&reader, &format!("-t read --cache-from {from}"));
        assert_eq!(reader.ok(&format!("run --rm read cat /{kind}")), written, "{kind}:\n{told}");
    }
}

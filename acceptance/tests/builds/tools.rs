//! Third-party tools that read Gantry's images or start its builds.

use crate::builds::Fixture;
use crate::builds::project::Project;
use acceptance::fixtures;
use acceptance::nodes::{IMAGE, gantry};
use acceptance::suite::{Case, case, full};

/// The tests in this module.
pub const CASES: &[Case<Fixture>] = &[
    full("image tools read images with a pulled base", |fixture| image_tools(fixture, "pulled")),
    full("image tools read images with a loaded or imported base", |fixture| image_tools(fixture, "local")),
    full("image tools read the builder's exports", |fixture| image_tools(fixture, "exported")),
    case("buildx commands work without the plugin", built_in_buildx),
];

fn image_tools(fixture: &Fixture, group: &str) {
    let tools = fixtures::conda(&["skopeo=1.22.0", "crane=0.20.7", "trivy=0.70.0"]).join("bin");
    let buildah = fixtures::conda(&["buildah=1.43.0"]).join("bin");
    let path =
        std::env::join_paths([fixture.stock.clone(), tools, buildah, "/usr/bin".into()]).expect("PATH");
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/builds/image_tools.py");
    let dir = tempfile::tempdir().expect("create a directory");
    let mut command = fixture.docker().by("/usr/bin/python3".into()).command([script, group]);
    command
        .current_dir(&dir)
        .env("PATH", path)
        .env("GANTRY", gantry())
        .env("REGISTRY", fixture.nodes.registry());
    // The script has a timeout for each command.
    assert!(fixture.nodes.spawn_on(1, command).wait().expect("wait for the script").success());
}

fn built_in_buildx(fixture: &Fixture) {
    let gantry = fixture.gantry();
    assert!(gantry.ok("buildx version").starts_with("github.com/docker/buildx v0."));
    let builder = gantry.ok("buildx inspect --bootstrap default");
    assert!(builder.contains("Driver: docker") && builder.contains(" linux/"), "{builder}");
    assert_eq!(gantry.ok("buildx ls --format {{.Name}}"), "default");
    let project = Project::new(&format!("FROM {IMAGE}\nRUN echo built >/f\n"));
    gantry.ok(&format!("buildx build --builder default --load -t app {}", project.path().display()));
    assert_eq!(gantry.ok("run --rm app cat /f"), "built");
    gantry.ok("buildx prune --force");
    for line in ["buildx create --use", "buildx inspect other", "buildx build --builder other ."] {
        assert!(gantry.fails(line).err.contains("package docker-buildx"), "{line}");
    }
}

//! Third-party tools that run `docker compose`, with Gantry's CLI as `docker` and no CLI plugins.

use crate::applications::Fixture;
use acceptance::suite::{Case, full};
use acceptance::{docker, fixtures, nodes, wait};
use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

pub const CASES: &[Case<Fixture>] = &[
    full("Ansible reports a change only when there is one, also in check mode", ansible),
    full("python-on-whales manages a project", python_on_whales),
    full("python-on-whales and Ansible build images", builds),
    full("the Dev Containers CLI starts, reuses and rebuilds containers", dev_containers),
];

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/applications/tools");
const PYTHON_PACKAGES: &str = "annotated-types==0.9.0 ansible-core==2.19.3 cffi==2.1.1 cryptography==51.0.1 \
    jinja2==3.1.6 markupsafe==3.0.4 packaging==26.4 pycparser==3.12 pydantic==2.14.4 pydantic-core==2.50.5 \
    python-on-whales==0.81.0 pyyaml==6.0.5 resolvelib==1.2.1 typing-extensions==4.16.0 \
    typing-inspection==0.4.5";
/// Extracts community.docker 4.8.5 from the `ansible` package, whose other collections take 500 MB.
const INSTALL: &str = r#"
python3 -m pip install --quiet --no-deps --target "$0" "$@"
cd "$0"
python3 -m pip download --quiet --no-deps ansible==12.3.0
python3 -c 'import sys, zipfile
wheel = zipfile.ZipFile(sys.argv[1])
wheel.extractall(members=[name for name in wheel.namelist() if "/community/docker/" in name])' ansible-*.whl
rm ansible-*.whl
"#;

fn python_packages() -> PathBuf {
    fixtures::built_by("compose-tools", |dir| {
        let mut command = Command::new("sh");
        command.args(["-ec", INSTALL]).arg(dir).args(PYTHON_PACKAGES.split_whitespace());
        command
    })
}

/// Runs a Python script in an empty directory, with `argument` as its argument.
fn run(fixture: &Fixture, script: &str, argument: impl AsRef<OsStr>) {
    let home = fixture.nodes.path("home");
    std::fs::create_dir(&home).expect("create a directory");
    std::os::unix::fs::symlink(nodes::gantry(), home.join("docker")).expect("create a link");
    let client = docker::Docker::new(fixture.nodes.docker(1).socket(), &home);
    let version = client.by(home.join("docker")).ok("compose version");
    assert!(version.contains("Gantry"), "a Compose plugin is installed on this machine: {version}");
    let mut command = client.by("python3".into()).command([format!("{SCRIPTS}/{script}")]);
    command.arg(argument).current_dir(&home).env("HOME", &home).env("TMPDIR", &home);
    command.env("PATH", format!("{}:{}", home.display(), std::env::var("PATH").unwrap_or_default()));
    wait::stdout_within(command.env("PYTHONPATH", python_packages()), Duration::from_secs(480));
}

fn ansible(fixture: &Fixture) {
    run(fixture, "playbook.py", fixture.nodes.registry());
}

fn python_on_whales(fixture: &Fixture) {
    run(fixture, "whales.py", "shop");
}

fn builds(fixture: &Fixture) {
    run(fixture, "builds.py", nodes::IMAGE);
}

fn dev_containers(fixture: &Fixture) {
    let package = fixtures::npm("devcontainers", &["@devcontainers/cli@0.93.0"]);
    run(fixture, "devcontainers.py", package.join("node_modules/.bin/devcontainer"));
}

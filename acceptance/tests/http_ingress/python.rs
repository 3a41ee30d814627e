//! Python servers and clients, run from the scripts in this directory. Servers run in containers with
//! Debian's Python, and clients run outside the cluster.

use acceptance::fixtures;
use acceptance::nodes::Nodes;
use acceptance::service::ServiceBuilder;
use std::path::{Path, PathBuf};
use std::process::Command;

/// PyPI packages, pinned for reproducibility.
const PACKAGES: [&str; 11] = [
    "asgiref==3.14.0",
    "django==5.2.20",
    "grpcio==1.86.1",
    "gunicorn==27.0.1",
    "h2==4.4.1",
    "hpack==4.2.0",
    "hyperframe==6.2.1",
    "sqlparse==0.6.1",
    "typing-extensions==4.16.0",
    "websockets==17.4",
    "zstandard==0.26.0",
];
/// Debian packages for the container image.
const PROGRAMS: &str = "--include=python3,nginx-light,haproxy";
const IMAGE: &str = "python:3";
const SCRIPT_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/http_ingress");

fn packages() -> PathBuf {
    fixtures::built_by("http-ingress-python", |path| {
        let mut command = Command::new("python3");
        command.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-deps"]);
        // Debian 12's Python version, used on the host and in the image.
        command.args(["--root-user-action=ignore", "--only-binary=:all:", "--python-version=3.11"]);
        command.arg("--target").arg(path).args(PACKAGES);
        command
    })
}

fn debian() -> PathBuf {
    fixtures::built_by("debian-python.tar", |path| {
        let mut command = Command::new("mmdebstrap");
        command.args(["--quiet", "--variant=extract", PROGRAMS]);
        // nginx looks up its user account.
        command.arg("--extract-hook=echo root:x:0:0::/: > $1/etc/passwd && echo root:x:0: > $1/etc/group");
        command.arg("bookworm").arg(path).arg("http://deb.debian.org/debian");
        command
    })
}

/// Imports the image on the first node if necessary and returns its name.
pub fn image(nodes: &Nodes) -> &'static str {
    let docker = nodes.docker(1);
    if docker.try_run(["image", "inspect", IMAGE]).code != 0 {
        let archive = debian().display().to_string();
        let import = ["import", "-c", "STOPSIGNAL SIGKILL"];
        docker.ok_args(&[&import[..], &["-c", "ENV PYTHONPATH=/packages", &archive, IMAGE]].concat());
    }
    IMAGE
}

/// Returns the flags that mount the Python packages and scripts into a container.
pub fn mounts() -> String {
    let mount = |from: &Path, to| format!("--mount type=bind,source={},target={to},readonly", from.display());
    format!("{} {}", mount(&packages(), "/packages"), mount(Path::new(SCRIPT_DIR), "/programs"))
}

/// Returns a builder for a service that runs `PROGRAM serve` on the first node only.
pub fn service<'a>(nodes: &'a Nodes, name: &str, program: &str) -> ServiceBuilder<'a> {
    let place = format!("--no-resolve-image --constraint node.hostname=={}", nodes.hostname(1));
    let wanted = nodes.service(name).image(image(nodes)).flags(&place).flags(&mounts());
    wanted.runs(&format!("python3 /programs/{program} serve"))
}

/// Builds a command that runs `PROGRAM visit` outside the cluster.
pub fn visit(program: &str) -> Command {
    let mut command = Command::new("python3");
    command.arg(Path::new(SCRIPT_DIR).join(program)).arg("visit").env("PYTHONPATH", packages());
    command.env("PYTHONDONTWRITEBYTECODE", "1");
    command
}

//! docker-py and aiodocker: runs pytest on the tests in their source packages.

use super::expected_failures::{Outcome, compare};
use super::fixture::Fixture;
use super::images::Kind;
use super::packages;
use acceptance::suite::{Case, full};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<()>] = &[
    full("docker_py_passes_its_own_tests", docker_py_passes_its_own_tests),
    full("aiodocker_passes_its_own_tests", aiodocker_passes_its_own_tests),
];

const FOR_DOCKER_PY: &[(&str, Kind)] = &[
    ("alpine:latest", Kind::Busybox),
    ("alpine:3.10", Kind::Busybox),
    ("busybox:latest", Kind::Busybox),
    ("hello-world:latest", Kind::Hello),
    ("vieux/sshfs:latest", Kind::Plugin),
];
const FOR_AIODOCKER: &[(&str, Kind)] = &[
    ("alpine:latest", Kind::Busybox),
    ("hello-world:latest", Kind::Hello),
    ("python:latest", Kind::Python),
    ("python:3.13-alpine", Kind::Python),
    ("python:3.14-alpine", Kind::Python),
    ("registry:2", Kind::Registry),
];
/// Exceeds the CPU count, because the tests spend most of their time waiting.
const NODES: u32 = 3;
const TEST_FILE_TIMEOUT: Duration = Duration::from_secs(240);

fn docker_py_passes_its_own_tests(_: &()) {
    let source = packages::python_source("docker==7.0.0");
    let files = test_files(&source, "tests/integration", "_test.py");
    // The suite checks fields that API 1.52 removed.
    let outcomes = spread(FOR_DOCKER_PY, files, &|lab, file| {
        lab.run(&source, pytest().env("DOCKER_TEST_API_VERSION", "1.51").arg(file), TEST_FILE_TIMEOUT)
    });
    compare("docker-py", &outcomes, include_str!("docker-py.txt"));
}

fn aiodocker_passes_its_own_tests(_: &()) {
    let source = packages::python_source("aiodocker==0.27.0");
    let files = test_files(&source, "tests", ".py");
    let outcomes = spread(FOR_AIODOCKER, files, &|lab, file| {
        let mut tests = pytest();
        // aiodocker's settings require a pytest coverage plugin, and one of its dependencies triggers a
        // deprecation warning.
        tests.args(["-o", "addopts=", "-W", "ignore:DSA is deprecated"]).arg(file);
        let path = std::env::var("PATH").unwrap_or_default();
        tests.env("PATH", format!("{}:{path}", put_compose_stand_in(lab).display()));
        // aiodocker starts registries through testcontainers. These variables disable its cleanup container
        // and make it use loopback for published ports, even if the host looks like a container.
        tests.env("TESTCONTAINERS_RYUK_DISABLED", "true");
        tests
            .env("TESTCONTAINERS_CONNECTION_MODE", "docker_host")
            .env("TESTCONTAINERS_HOST_OVERRIDE", "localhost");
        lab.run(&source, &tests, TEST_FILE_TIMEOUT)
    });
    compare("aiodocker", &outcomes, include_str!("aiodocker.txt"));
}

/// Distributes test files over several nodes, because each test expects to have its node to itself.
fn spread(
    images: &[(&str, Kind)],
    files: Vec<PathBuf>,
    run: &(dyn Fn(&Fixture, &Path) -> Vec<Outcome> + Sync),
) -> Vec<Outcome> {
    let files = Mutex::new(files);
    let next = || files.lock().unwrap_or_else(|e| panic!("{e}")).pop();
    let work = || {
        let lab = Fixture::new(images);
        std::iter::from_fn(next).flat_map(|file| run(&lab, &file)).collect::<Vec<Outcome>>()
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (1..=NODES).map(|_| scope.spawn(work)).collect();
        let ended = workers.into_iter().map(std::thread::ScopedJoinHandle::join);
        ended
            .flat_map(|made| made.unwrap_or_else(|_| panic!("a part of the tests did not end as it should")))
            .collect()
    })
}

fn pytest() -> Command {
    let plug_in = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients");
    let mut command = Command::new("python3");
    command.args(["-m", "pytest", "-p", "record", "-p", "no:cacheprovider", "--timeout=60"]);
    // aiodocker's settings turn warnings into errors, and leaked connections are garbage-collected at
    // unpredictable times.
    command.args(["-W", "ignore::pytest.PytestUnraisableExceptionWarning"]);
    command
        .env("PYTHONPATH", format!("{}:{}", packages::python().display(), plug_in.display()))
        .env("PYTHONDONTWRITEBYTECODE", "1");
    command
}

/// Lists a client's test files. The slowest come last, because files are popped from the end.
fn test_files(source: &Path, dir: &str, end: &str) -> Vec<PathBuf> {
    const SLOW_FILES: &[&str] = &["networks", "services", "service", "images", "container", "containers"];
    let entries = std::fs::read_dir(source.join(dir)).unwrap_or_else(|e| panic!("read {dir}: {e}"));
    let names = entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
    let mut names: Vec<String> =
        names.filter(|name| name.contains("test") && name != "conftest.py" && name.ends_with(end)).collect();
    names.sort_by_key(|name| SLOW_FILES.iter().position(|long| name.contains(&format!("_{long}"))));
    names.into_iter().map(|name| Path::new(dir).join(name)).collect()
}

/// Installs a `docker` wrapper that substitutes the node for the Docker-in-Docker daemon that aiodocker's
/// service tests start with Compose. Other commands are passed to the real CLI.
fn put_compose_stand_in(lab: &Fixture) -> PathBuf {
    let script = format!(
        "#!/bin/sh
case \"$*\" in
  compose*' ps '*) echo node ;;
  compose*|'exec node docker info') ;;
  'port node 2375') echo {} ;;
  *) PATH=${{PATH#*:}}; exec {} \"$@\" ;;
esac
",
        super::fixture::TCP,
        acceptance::docker::executable().display()
    );
    lab.put_program("docker", &script)
}

//! Builds and caches moby's test binaries from Debian's Docker source package, using Debian's Go toolchain
//! and libraries.

use acceptance::{fixtures, forky, wait};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Go and the libraries that the tests import. Docker's full build dependencies are three times as large.
const GO: &str = include_str!("go-packages.txt");
const GO_ROOT: &str = "usr/lib/go-1.27";
/// Location of Docker's sources in the `GOPATH`.
const DOCKER: &str = "src/github.com/docker/docker";

/// Returns moby's `integration` directory, with a compiled `tests` binary in each of `packages`.
pub fn compiled(packages: &[&str]) -> PathBuf {
    let dir = fixtures::cached("moby", &format!("{packages:?} {GO}"), |dir| {
        let libraries: Vec<&str> = GO.lines().collect();
        let tree = forky::unpacked("go", &libraries);
        std::fs::create_dir(dir).unwrap_or_else(|e| panic!("create {}: {e}", dir.display()));
        unpack(dir);
        for package in packages {
            compile(&tree, dir, package);
            println!("  moby: {package} is compiled");
        }
    });
    dir.join(DOCKER).join("integration")
}

fn unpack(dir: &Path) {
    forky::source("docker.io", dir);
    let series = std::fs::read_to_string(dir.join("debian/patches/series")).expect("Debian's patches");
    // These patches adapt the engine to Debian's libraries. The FTBFS fixes only concern other architectures.
    for patch in series.lines().filter(|name| name.starts_with("engine-") && !name.contains("ftbfs")) {
        let patch = format!("--input=debian/patches/{patch}");
        wait::stdout(Command::new("patch").args(["--strip=1", &patch]).current_dir(dir));
    }
    let place = dir.join(DOCKER);
    std::fs::create_dir_all(&place)
        .and_then(|()| std::fs::rename(dir.join("engine"), &place))
        .unwrap_or_else(|e| panic!("make {}: {e}", place.display()));
}

fn compile(tree: &Path, dir: &Path, package: &str) {
    let mut go = Command::new(tree.join(GO_ROOT).join("bin/go"));
    // Skip optimization and symbols, because each test runs only once.
    go.args(["test", "-c", "-o", "tests", "-vet=off", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w"]);
    go.env("GOPATH", format!("{}:{}", dir.display(), tree.join("usr/share/gocode").display()));
    go.env("GOROOT", tree.join(GO_ROOT)).env("GOCACHE", dir.join("cache"));
    go.envs([("GO111MODULE", "off"), ("CGO_ENABLED", "0"), ("GOFLAGS", ""), ("GOGC", "400")]);
    // The first package can take longer than the usual command timeout.
    let status = go.current_dir(dir.join(DOCKER).join("integration").join(package)).status();
    assert!(status.as_ref().is_ok_and(|status| status.success()), "compile moby's {package}: {status:?}");
}

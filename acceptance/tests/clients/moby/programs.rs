//! The programs with moby's tests. They are compiled once, from Debian's source package of Docker, with Debian's Go and its libraries.

use acceptance::{fixtures, forky, wait};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Go, and the libraries that the tests import. All that Docker's package names would be three times as much.
const GO: &str = include_str!("go-packages.txt");
const GO_ROOT: &str = "usr/lib/go-1.27";
/// Where Go looks for Docker's sources.
const DOCKER: &str = "src/github.com/docker/docker";

/// moby's folder `integration`. Each of these packages has its tests in the program `tests`.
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
    // These fit the engine to Debian's libraries. Those against failures to build (FTBFS) are for other processors.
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
    // Without optimisation and symbols, because each test runs once.
    go.args(["test", "-c", "-o", "tests", "-vet=off", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w"]);
    go.env("GOPATH", format!("{}:{}", dir.display(), tree.join("usr/share/gocode").display()));
    go.env("GOROOT", tree.join(GO_ROOT)).env("GOCACHE", dir.join("cache"));
    go.envs([("GO111MODULE", "off"), ("CGO_ENABLED", "0"), ("GOFLAGS", ""), ("GOGC", "400")]);
    // The first package takes minutes, which is more than other commands get.
    let status = go.current_dir(dir.join(DOCKER).join("integration").join(package)).status();
    assert!(status.as_ref().is_ok_and(|status| status.success()), "compile moby's {package}: {status:?}");
}

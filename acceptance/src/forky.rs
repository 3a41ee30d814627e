//! Packages from Debian forky, unpacked into the fixture cache. These programs run on Debian 12 unchanged.
//!
//! Forky keeps only the current version of each package, so the versions cannot be pinned.

use crate::{fixtures, wait};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const SOURCE: &str =
    "[signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian forky main\n";
/// apt's unprivileged user cannot write to our directories.
const AS_ROOT: &str = "APT::Sandbox::User=root";

/// Returns the URL of the Debian archive, which has the other releases too.
pub fn mirror() -> &'static str {
    SOURCE.split(' ').nth(1).expect("the source has a URL")
}

/// Returns a root directory with Docker. Its runc needs a newer C library, so it uses the system's runc.
pub fn docker() -> PathBuf {
    unpacked("docker", &["docker.io", "containerd", "docker-cli", "docker-buildx", "docker-compose"])
}

/// Returns a tar archive of a minimal system of forky, or of another release after Debian 12.
pub fn minimal(release: &str) -> PathBuf {
    fixtures::built_by(&format!("{release}.tar"), |archive| {
        let mut command = fixtures::with_private_mounts("mmdebstrap");
        // Forky's index is valid for only a week, and a mirror may be older.
        command.arg("--aptopt=Acquire::Check-Valid-Until \"false\"");
        command.args(["--quiet", "--variant=minbase", "--dpkgopt=force-unsafe-io", release]);
        command.arg(archive).arg(format!("deb {}", SOURCE.trim_end().replace("forky", release)));
        command
    })
}

/// Returns the command line of a program from `packages` of a release after Debian 12. It runs with the C
/// library of that release.
pub fn program(release: &str, packages: &str, path: &str) -> String {
    let name = format!("{release}-{}", path.rsplit('/').next().unwrap_or(path));
    let tree = fixtures::built_by(&name, |tree| {
        let mut command = fixtures::with_private_mounts("mmdebstrap");
        command.args(["--quiet", "--variant=extract", "--aptopt=Acquire::Check-Valid-Until \"false\""]);
        command.arg(format!("--include={packages}")).arg(release).arg(tree).arg(mirror());
        command
    });
    let (tree, libraries) = (tree.display(), "usr/lib/x86_64-linux-gnu");
    format!("{tree}/{libraries}/ld-linux-x86-64.so.2 --library-path {tree}/{libraries} {tree}{path}")
}

/// Returns a root directory with the files of these packages, without their dependencies.
pub fn unpacked(name: &str, packages: &[&str]) -> PathBuf {
    fixtures::cached(name, &format!("{SOURCE}{packages:?}"), |root| {
        let downloads = tempfile::tempdir().expect("create a temporary directory");
        apt("deb", downloads.path(), &[["download"].as_slice(), packages].concat());
        for package in fs::read_dir(downloads.path()).expect("list the downloads").flatten() {
            wait::stdout(Command::new("dpkg").arg("-x").arg(package.path()).arg(root));
        }
    })
}

/// Unpacks the upstream archive of a source package, with Debian's files in `debian`. Applies no patches.
pub fn source(package: &str, directory: &Path) {
    let downloads = tempfile::tempdir().expect("create a temporary directory");
    let files = apt("deb-src", downloads.path(), &["source", "--print-uris", package]);
    for (suffix, depth) in
        [(".orig.tar.xz", "--strip-components=2"), (".debian.tar.xz", "--strip-components=0")]
    {
        // Each line is: 'URL' NAME SIZE DIGEST
        let mut lines = files.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        let line = lines.find(|words| words.get(1).is_some_and(|name| name.ends_with(suffix)));
        let Some([url, name, _, digest]) = line.as_deref() else {
            panic!("the source package {package} has no {suffix}: {files}");
        };
        let (archive, mut download) = (downloads.path().join(name), Command::new("/usr/lib/apt/apt-helper"));
        download.args(["-o", AS_ROOT, "download-file", url.trim_matches('\'')]);
        wait::stdout(download.arg(&archive).arg(digest));
        let mut tar = Command::new("tar");
        wait::stdout(
            tar.args(["--extract", depth, "--file"]).arg(&archive).arg("--directory").arg(directory),
        );
    }
}

/// Runs apt-get in a directory, with private and current lists of packages (`deb`) or sources (`deb-src`).
fn apt(kind: &str, directory: &Path, arguments: &[&str]) -> String {
    let state = fixtures::directory().join(format!("forky-{kind}"));
    let _lock = fixtures::lock(&state);
    for name in ["lists/partial", "cache/archives/partial"] {
        fs::create_dir_all(state.join(name)).unwrap_or_else(|e| panic!("create {}: {e}", state.display()));
    }
    fs::write(state.join("sources.list"), format!("{kind} {SOURCE}")).expect("write sources.list");
    let run = |arguments: &[&str]| {
        let mut command = Command::new("apt-get");
        command.current_dir(directory).args(["--quiet=2", "-o", AS_ROOT, "-o", "Dir::Etc::SourceParts=-"]);
        // Otherwise apt looks for the source of the version that is installed on the host.
        command.args(["-o", "Dir::State::status=/dev/null"]);
        for (option, name) in [
            ("Dir::Etc::SourceList", "sources.list"),
            ("Dir::State::Lists", "lists"),
            ("Dir::Cache", "cache"),
        ] {
            command.arg("-o").arg(format!("{option}={}", state.join(name).display()));
        }
        wait::stdout(command.args(arguments))
    };
    run(&["update"]);
    run(arguments)
}

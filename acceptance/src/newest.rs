//! Programs of Debian's newest suite, unpacked beside the older ones of the system. They run here as they are.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Docker. Its runc needs a newer C library, so it takes that of the system.
const DOCKER: [&str; 5] = ["docker.io", "containerd", "docker-cli", "docker-buildx", "docker-compose"];
const SOURCE: &str =
    "[signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian forky main\n";
/// apt's own user can't write into our folders, and root may download.
const AS_ROOT: &str = "APT::Sandbox::User=root";

/// The newest Docker.
pub fn docker() -> Result<PathBuf, String> {
    programs("forky", &DOCKER, "usr/libexec/docker/cli-plugins/docker-compose")
}

/// A path beside this program.
pub fn beside(name: &str) -> Result<PathBuf, String> {
    std::env::current_exe().map(|own| own.with_file_name(name)).map_err(|e| format!("find this program: {e}"))
}

/// The folder that stands for `/` with these packages. They are downloaded once, and kept beside this program under a name.
/// A file shows that the last of them is there.
pub fn programs(name: &str, packages: &[&str], shown_by: &str) -> Result<PathBuf, String> {
    let folder = beside(name)?;
    let tree = folder.join("tree");
    let _turn = crate::packages::turn(&tree);
    if tree.join(shown_by).exists() {
        return Ok(tree);
    }
    // A tree of an earlier version lacks a package.
    let _none = std::fs::remove_dir_all(&tree);
    get_lists(&folder, "deb")?;
    apt(&folder, &[["download"].as_slice(), packages].concat())?;
    let listed = std::fs::read_dir(&folder).map_err(|e| format!("list {}: {e}", folder.display()))?;
    let packages = listed.flatten().map(|entry| entry.path());
    for package in packages.filter(|path| path.extension().is_some_and(|end| end == "deb")) {
        run(Command::new("dpkg").arg("-x").arg(&package).arg(folder.join("half")))?;
    }
    std::fs::rename(folder.join("half"), &tree).map_err(|e| format!("rename to {}: {e}", tree.display()))?;
    Ok(tree)
}

/// Unpacks the main archive of a source package into a folder, with Debian's own files in `debian`. No patch is applied.
pub fn source(package: &str, folder: &Path) -> Result<(), String> {
    let work = tempfile::tempdir().map_err(|e| format!("make a folder: {e}"))?;
    get_lists(work.path(), "deb-src")?;
    let files = apt(work.path(), &["source", "--print-uris", package])?;
    for (ending, depth) in
        [(".orig.tar.xz", "--strip-components=2"), (".debian.tar.xz", "--strip-components=0")]
    {
        // Each line is: 'URL' NAME SIZE DIGEST
        let mut lines = files.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        let line = lines.find(|words| words.get(1).is_some_and(|name| name.ends_with(ending)));
        let Some([url, name, _, digest]) = line.as_deref() else {
            return Err(format!("the source package {package} has no {ending}: {files}"));
        };
        let (archive, mut download) = (work.path().join(name), Command::new("/usr/lib/apt/apt-helper"));
        download.args(["-o", AS_ROOT, "download-file", url.trim_matches('\'')]);
        run(download.arg(&archive).arg(digest))?;
        run(Command::new("tar")
            .args(["--extract", depth, "--file"])
            .arg(&archive)
            .arg("--directory")
            .arg(folder))?;
    }
    Ok(())
}

/// Downloads the lists of packages (`deb`) or of their sources (`deb-src`).
fn get_lists(folder: &Path, kind: &str) -> Result<(), String> {
    for name in ["state/lists/partial", "cache/archives/partial"] {
        let path = folder.join(name);
        std::fs::create_dir_all(&path).map_err(|e| format!("make {}: {e}", path.display()))?;
    }
    let sources = folder.join("sources.list");
    std::fs::write(&sources, format!("{kind} {SOURCE}"))
        .map_err(|e| format!("write {}: {e}", sources.display()))?;
    apt(folder, &["update"]).map(drop)
}

/// Runs apt-get with lists and settings of its own.
fn apt(folder: &Path, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new("apt-get");
    command.current_dir(folder).arg("--quiet=2");
    for (name, value) in [
        ("Dir::Etc::SourceList", "sources.list"),
        ("Dir::Etc::SourceParts", "-"),
        ("Dir::State::Lists", "state/lists"),
        ("Dir::Cache", "cache"),
    ] {
        let value = if value == "-" { value.to_owned() } else { folder.join(value).display().to_string() };
        command.arg("-o").arg(format!("{name}={value}"));
    }
    run(command.args(["-o", AS_ROOT]).args(arguments))
}

fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|e| format!("start {command:?}: {e}"))?;
    let told = String::from_utf8_lossy(&output.stderr);
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() { Ok(printed) } else { Err(format!("{command:?}: {told}")) }
}

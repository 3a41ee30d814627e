//! Where the source comes from: a folder, or a git repository that is cloned.

use super::name_of;
use crate::error::{Error, Result};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

/// The file whose modification time is the end of a clone.
const STAMP: &str = ".git/gantry-cloned";

/// A source on this machine.
#[derive(Debug)]
pub struct Source {
    /// Its folder.
    pub dir: PathBuf,
    /// Name of the application.
    pub name: String,
    /// Where it comes from, for the list of releases.
    pub origin: String,
}

/// Whether a text names a repository elsewhere.
fn is_remote(text: &str) -> bool {
    let schemes = ["https://", "http://", "ssh://", "git://", "file://", "git@"];
    schemes.iter().any(|scheme| text.starts_with(scheme))
}

impl Source {
    /// Finds a folder, or clones a repository.
    pub fn find(text: &str, name: Option<&str>) -> Result<Source> {
        let given = |dir: &Path| {
            let name = name.map_or_else(|| name_of(dir), str::to_owned);
            if name.is_empty() {
                Err(Error::invalid("the application needs a name: add --name"))
            } else {
                Ok(name)
            }
        };
        if is_remote(text) {
            let (url, rest) = text.split_once('#').unwrap_or((text, ""));
            let (branch, below) = rest.split_once(':').unwrap_or((rest, ""));
            let name = given(Path::new(url))?;
            let dir = clone(url, branch, &name)?;
            let commit =
                said_by(Command::new("git").arg("-C").arg(&dir).args(["rev-parse", "--short", "HEAD"]))?;
            let origin = format!("{url}@{commit}");
            return Ok(Source { dir: inside(&dir, below)?, name, origin });
        }
        let dir = std::fs::canonicalize(text).map_err(Error::io(format!("open the source {text}")))?;
        if !dir.is_dir() {
            return Err(Error::invalid(format!("{text} is no folder")));
        }
        let commit = said_by(Command::new("git").arg("-C").arg(&dir).args(["rev-parse", "--short", "HEAD"]));
        let shown = dir.display();
        let origin = commit.map_or_else(|_| shown.to_string(), |commit| format!("{shown}@{commit}"));
        Ok(Source { name: given(&dir)?, dir, origin })
    }
}

/// A folder of the repository. It can't lead out of it.
fn inside(dir: &Path, below: &str) -> Result<PathBuf> {
    let dir = std::fs::canonicalize(dir).map_err(Error::io("open the clone"))?;
    let found = std::fs::canonicalize(dir.join(below.trim_start_matches('/')));
    let found = found.map_err(Error::io(format!("open the folder {below} of the repository")))?;
    if found.starts_with(&dir) {
        Ok(found)
    } else {
        Err(Error::invalid(format!("the folder {below} is not in the repository")))
    }
}

/// Folder for the sources of applications. They stay, because a Compose file may mount a folder of its source.
pub fn sources() -> PathBuf {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let home = || variable("HOME").unwrap_or_else(|| PathBuf::from("/root")).join(".local/share");
    variable("XDG_DATA_HOME").unwrap_or_else(home).join("gantry/sources")
}

/// Clones a repository beside the last clone, and puts it in its place.
fn clone(url: &str, branch: &str, name: &str) -> Result<PathBuf> {
    let all = sources();
    let operation = || format!("make a folder for the source in {}", all.display());
    std::fs::create_dir_all(&all).map_err(Error::io(operation()))?;
    let fresh = tempfile::tempdir_in(&all).map_err(Error::io(operation()))?;
    let mut command = Command::new("git");
    command.args(["clone", "--quiet", "--depth", "1", "--recurse-submodules", "--shallow-submodules"]);
    if !branch.is_empty() {
        command.args(["--branch", branch]);
    }
    // A question for a password would wait for ever in a script.
    command.env("GIT_TERMINAL_PROMPT", "0").arg("--").arg(url).arg(fresh.path().join("source"));
    said_by(&mut command)?;
    std::fs::write(fresh.path().join("source").join(STAMP), "").map_err(Error::io(operation()))?;
    let mut place = all.join(name);
    // A service may still keep its data there.
    while has_changed(&place) {
        eprintln!("WARNING: something has written to the checkout in {}, so that is kept", place.display());
        place.as_mut_os_string().push(".next");
    }
    let old = fresh.path().join("old");
    if place.exists() {
        std::fs::rename(&place, &old).map_err(Error::io(format!("replace {}", place.display())))?;
    }
    let moved = std::fs::rename(fresh.path().join("source"), &place);
    moved.map_err(Error::io(format!("move the source to {}", place.display())))?;
    Ok(place)
}

/// Whether there is a checkout that was modified since it was cloned.
fn has_changed(checkout: &Path) -> bool {
    let cloned_at =
        [STAMP, ".git/index"].iter().find_map(|file| checkout.join(file).metadata().ok()?.modified().ok());
    cloned_at.is_some_and(|time| was_written(checkout, time))
}

/// Whether anything below a directory was modified after a time, or cannot be read.
fn was_written(dir: &Path, after: SystemTime) -> bool {
    let is_newer = |entry: std::fs::DirEntry| match entry.metadata() {
        _ if entry.file_name() == ".git" => false,
        Ok(meta) => {
            meta.modified().is_ok_and(|time| time > after)
                || meta.is_dir() && was_written(&entry.path(), after)
        }
        Err(_) => true,
    };
    std::fs::read_dir(dir).map_or(true, |mut entries| entries.any(|entry| entry.map_or(true, is_newer)))
}

/// The output of a command of git.
pub fn said_by(command: &mut Command) -> Result<String> {
    let output = command.output().map_err(Error::io("start git, which this needs"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(Error::Stream(text(&output.stderr))) }
}

//! Resolves a deployment source: a local directory or a Git repository to clone.

use crate::error::{Error, Result};
use gantry_resources::git_repository::origin_and_path;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A source tree on the local filesystem.
#[derive(Debug, Clone)]
pub struct Source {
    /// Root directory of the source.
    pub dir: PathBuf,
    /// Name of the application.
    pub name: String,
    /// The source's path or URL, as shown in the release history. If the Git commit is known, the text
    /// includes the commit.
    pub origin: String,
}

/// Compose file names that `gantry up` recognizes.
const COMPOSE_FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

/// Returns the Compose file in `dir`, if any.
pub fn compose_file(dir: &Path) -> Option<PathBuf> {
    COMPOSE_FILES.iter().map(|name| dir.join(name)).find(|file| file.is_file())
}

/// Derives an application name from a directory or repository path.
pub fn name_of(path: &Path) -> String {
    let name = path.file_name().map(|name| name.to_string_lossy().to_lowercase()).unwrap_or_default();
    let is_part =
        |letter: &char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || matches!(letter, '_' | '-');
    let name: String = name.trim_end_matches(".git").chars().filter(is_part).collect();
    name.trim_start_matches(['_', '-']).to_owned()
}

/// Returns whether `text` is a Git URL.
fn is_remote(text: &str) -> bool {
    let schemes = ["https://", "http://", "ssh://", "git://", "file://", "git@"];
    schemes.iter().any(|scheme| text.starts_with(scheme))
}

impl Source {
    /// Resolves a local directory, or clones a repository.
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
            let origin = format!("{}@{commit}", gantry_model::url::without_secrets(url));
            return Ok(Source { dir: inside(&dir, below)?, name, origin });
        }
        let dir = std::fs::canonicalize(text).map_err(Error::io(format!("open the source {text}")))?;
        if !dir.is_dir() {
            return Err(Error::invalid(format!("{text} is not a directory")));
        }
        let commit = said_by(Command::new("git").arg("-C").arg(&dir).args(["rev-parse", "--short", "HEAD"]));
        let shown = dir.display();
        let origin = commit.map_or_else(|_| shown.to_string(), |commit| format!("{shown}@{commit}"));
        Ok(Source { name: given(&dir)?, dir, origin })
    }
}

/// Resolves a subdirectory of the repository, rejecting paths that escape it.
fn inside(dir: &Path, below: &str) -> Result<PathBuf> {
    let dir = std::fs::canonicalize(dir).map_err(Error::io("open the clone"))?;
    let found = std::fs::canonicalize(dir.join(below.trim_start_matches('/')));
    let found = found.map_err(Error::io(format!("open directory {below} in the repository")))?;
    if found.starts_with(&dir) {
        Ok(found)
    } else {
        Err(Error::invalid(format!("directory {below} is not in the repository")))
    }
}

/// Returns the directory that holds downloaded sources. Downloads are kept after deployment because a Compose
/// file may bind-mount files from them.
pub fn sources() -> PathBuf {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let home = || variable("HOME").unwrap_or_else(|| PathBuf::from("/root")).join(".local/share");
    variable("XDG_DATA_HOME").unwrap_or_else(home).join("gantry/sources")
}

/// Clones a repository in place of its previous checkout, which services can only have mounted read-only.
fn clone(url: &str, branch: &str, name: &str) -> Result<PathBuf> {
    let all = sources();
    let operation = || format!("create a source directory in {}", all.display());
    std::fs::create_dir_all(&all).map_err(Error::io(operation()))?;
    let fresh = tempfile::tempdir_in(&all).map_err(Error::io(operation()))?;
    let mut command = Command::new("git");
    command.args(["clone", "--quiet", "--depth", "1", "--recurse-submodules", "--shallow-submodules"]);
    if !branch.is_empty() {
        command.args(["--branch", branch]);
    }
    // Git saves the URLs of the clone and its submodules, but not how it has rewritten them.
    let plain = gantry_model::url::without_logins(url);
    let url = if url.starts_with("http") && plain != url {
        let server = |url: &str| format!("{}/", origin_and_path(url).0);
        command.env("GIT_CONFIG_COUNT", "1").env("GIT_CONFIG_VALUE_0", server(&plain));
        command.env("GIT_CONFIG_KEY_0", format!("url.{}.insteadOf", server(url)));
        &plain
    } else {
        url
    };
    // A password prompt would hang a script.
    command.env("GIT_TERMINAL_PROMPT", "0").arg("--").arg(url).arg(fresh.path().join("source"));
    said_by(&mut command)?;
    let (place, old) = (all.join(name), fresh.path().join("old"));
    if place.exists() {
        std::fs::rename(&place, &old).map_err(Error::io(format!("replace {}", place.display())))?;
    }
    let moved = std::fs::rename(fresh.path().join("source"), &place);
    moved.map_err(Error::io(format!("move the source to {}", place.display())))?;
    Ok(place)
}

/// Runs a Git command and returns its trimmed standard output.
pub fn said_by(command: &mut Command) -> Result<String> {
    let output = command.output().map_err(Error::io("run git"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(Error::Stream(text(&output.stderr))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_application_is_called_like_its_directory() {
        for (path, name) in [("/home/me/My.Shop", "myshop"), ("shop.git", "shop"), ("_x", "x"), ("/", "")] {
            assert_eq!(name_of(Path::new(path)), name, "{path}");
        }
    }
}

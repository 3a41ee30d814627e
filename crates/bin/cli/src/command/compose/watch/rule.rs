//! `develop.watch` rules: file selection and change detection.

use crate::error::{Error, Result};
use gantry_compose::model::{Action, Hook, Watch};
use gantry_compose::{Project, Service};
use gantry_dockerfile::ignore::Patterns;
use std::collections::BTreeMap;
use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Patterns for files that are never watched: editor temporary files and version control metadata.
const ALWAYS_IGNORED: [&str; 6] = [".git", "**/*~", "**/.#*", "**/*.swp", "**/*.swx", "**/4913"];

/// One `develop.watch` rule and its scan state.
pub struct Rule {
    /// Compose key of the service.
    pub service: String,
    /// Local file or directory to watch.
    pub path: String,
    /// Action to take on a change.
    pub action: Action,
    /// Destination path in the container.
    pub target: String,
    /// Command to run after syncing, for `sync+exec`.
    pub exec: Hook,
    /// Whether to copy all files when the watch starts.
    pub initial_sync: bool,
    ignored: Patterns,
    included: Patterns,
    /// Files found by the last scan. Each key is relative to the watched `path`. If the watched path is
    /// itself a file, its key is the empty string. A directory has no stamp.
    known: BTreeMap<String, Option<FileStamp>>,
}

/// The file metadata that is compared between scans to detect a modification.
#[derive(Debug, Clone, PartialEq, Eq)]
struct FileStamp {
    changed: (i64, i64),
    size: u64,
    inode: u64,
}

/// Files that changed since the previous scan.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// New and changed files.
    pub written: Vec<String>,
    /// Deleted files.
    pub removed: Vec<String>,
}

impl Changes {
    /// Returns whether nothing changed.
    pub fn is_empty(&self) -> bool {
        self.written.is_empty() && self.removed.is_empty()
    }
}

impl fmt::Display for Changes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<&String> = self.written.iter().chain(&self.removed).collect();
        match all.as_slice() {
            [one] if !one.is_empty() => write!(f, "{one} has changed"),
            [_] => f.write_str("the watched file has changed"),
            many => write!(f, "{} files have changed", many.len()),
        }
    }
}

/// Returns the watch rules of all services.
pub fn rules(project: &Project) -> Result<Vec<Rule>> {
    let mut rules = Vec::new();
    for (key, service) in &project.services {
        for (number, watch) in service.develop.iter().flat_map(|develop| &develop.watch).enumerate() {
            let at = format!("services.{key}.develop.watch[{number}]");
            rules.push(rule(key, service, watch).map_err(|error| error.about(&at))?);
        }
    }
    Ok(rules)
}

fn rule(key: &str, service: &Service, watch: &Watch) -> Result<Rule> {
    let copies = matches!(watch.action, Action::Sync | Action::SyncRestart | Action::SyncExec);
    if copies && watch.target.is_empty() {
        return Err(Error::invalid(format!(
            "{key}: action {} requires a target path in the container",
            watch.action
        )));
    }
    if watch.action == Action::Rebuild && service.build.is_none() {
        return Err(Error::invalid(format!("{key}: action rebuild requires a build section")));
    }
    let patterns = |texts: Vec<String>| {
        Patterns::new(texts).map_err(|error| Error::invalid(format!("{key}: develop.watch: {error}")))
    };
    let mut ignored = ALWAYS_IGNORED.map(str::to_owned).to_vec();
    ignored.extend(watch.ignore.iter().cloned());
    // Files excluded by `.dockerignore` cannot affect the image.
    let context = service.build.as_ref().map(|build| build.context.as_str());
    if context.is_some_and(|context| context.trim_end_matches('/') == watch.path.trim_end_matches('/'))
        && let Ok(text) = std::fs::read(Path::new(&watch.path).join(".dockerignore"))
        && let Ok(found) = Patterns::read(&text)
    {
        ignored.extend(found.patterns());
    }
    Ok(Rule {
        service: key.to_owned(),
        path: watch.path.clone(),
        action: watch.action,
        target: watch.target.clone(),
        exec: watch.exec.clone(),
        initial_sync: watch.initial_sync,
        ignored: patterns(ignored)?,
        included: patterns(watch.include.clone())?,
        known: BTreeMap::new(),
    })
}

impl Rule {
    /// Performs the initial scan and reports every existing file as newly written.
    pub fn begin(&mut self) -> Changes {
        self.poll()
    }

    /// Rescans and returns the changes since the previous scan.
    pub fn poll(&mut self) -> Changes {
        let mut found = BTreeMap::new();
        self.scan("", &mut found);
        let files = found.iter().filter(|(_, stamp)| stamp.is_some());
        let written = files.filter(|(name, stamp)| self.known.get(*name) != Some(stamp));
        let written = written.map(|(name, _)| name.clone()).collect();
        let removed = self.known.keys().filter(|name| !found.contains_key(*name)).cloned().collect();
        self.known = found;
        Changes { written, removed }
    }

    /// Recursively collects the files under `inside`, skipping any that disappear during the scan.
    fn scan(&self, inside: &str, found: &mut BTreeMap<String, Option<FileStamp>>) {
        let path = if inside.is_empty() { self.path.clone() } else { format!("{}/{inside}", self.path) };
        let Ok(metadata) = std::fs::symlink_metadata(&path) else { return };
        if !inside.is_empty() && self.ignored.matches(inside) {
            return;
        }
        if metadata.is_dir() {
            // A directory only counts when it is removed. Copying it would reset its owner in the container.
            if !inside.is_empty() && self.included.is_empty() {
                found.insert(inside.to_owned(), None);
            }
            let entries = std::fs::read_dir(&path).into_iter().flatten().flatten();
            for name in entries.filter_map(|entry| entry.file_name().into_string().ok()) {
                let below = if inside.is_empty() { name } else { format!("{inside}/{name}") };
                self.scan(&below, found);
            }
            return;
        }
        if self.included.is_empty() || inside.is_empty() || self.included.matches(inside) {
            let changed = (metadata.mtime(), metadata.mtime_nsec());
            found.insert(
                inside.to_owned(),
                Some(FileStamp { changed, size: metadata.size(), inode: metadata.ino() }),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_that_count_are_changes() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        write("src/a", "1");
        write("node_modules/b", "1");
        let watch = Watch {
            path: dir.path().display().to_string(),
            target: "/app".to_owned(),
            action: Action::Sync,
            ignore: vec!["node_modules".to_owned()],
            ..Watch::default()
        };
        let mut rule = rule("web", &Service::default(), &watch).unwrap();
        assert_eq!(rule.begin().written, ["src/a"]);
        assert!(rule.poll().is_empty());
        write("src/a", "22");
        write("src/.git/x", "1");
        write("node_modules/b", "22");
        write("src/c~", "1");
        let changes = rule.poll();
        assert_eq!(
            changes.written,
            ["src/.git/x", "src/a"],
            "only the .git of the folder itself is no source"
        );
        std::fs::remove_file(dir.path().join("src/a")).unwrap();
        assert_eq!(rule.poll().removed, ["src/a"]);
        std::fs::remove_dir_all(dir.path().join("src/.git")).unwrap();
        assert_eq!(rule.poll().removed, ["src/.git", "src/.git/x"]);
    }
}

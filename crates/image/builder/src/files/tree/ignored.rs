//! What `.dockerignore` leaves out of a folder of the host.
//!
//! An ignored folder is still there if an exception brings back a file in it.

use super::dir::{Entry, TreeDir};
use super::{Result, TreeError};
use gantry_dockerfile::ignore;
use rustix::fs::FileType;
use std::path::Path;

impl TreeDir {
    /// What the patterns say about a folder in this one.
    pub(super) fn ignored_in(&self, path: &Path) -> ignore::DirMatch {
        let patterns = &self.rules().ignored;
        if patterns.is_empty() {
            return ignore::DirMatch::default();
        }
        patterns.dir(self.ignored(), &relative(path))
    }

    /// Whether something in this folder belongs to the tree.
    pub(super) fn shows(&self, entry: &Entry) -> Result<bool> {
        let patterns = &self.rules().ignored;
        if patterns.is_empty() {
            return Ok(true);
        }
        let path = self.path_of(&entry.name);
        let path = relative(&path);
        if entry.kind != FileType::Directory {
            return Ok(!patterns.matches_in(self.ignored(), &path));
        }
        let dir = patterns.dir(self.ignored(), &path);
        if !dir.is_matched {
            return Ok(true);
        }
        if patterns.covers(&dir, &path) {
            return Ok(false);
        }
        match self.enter(entry) {
            Err(TreeError::TooDeep(_)) => Ok(false),
            other => Ok(!other?.list()?.is_empty()),
        }
    }
}

/// The path as patterns have it: without the first slash.
fn relative(path: &Path) -> std::borrow::Cow<'_, str> {
    path.strip_prefix("/").unwrap_or(path).to_string_lossy()
}

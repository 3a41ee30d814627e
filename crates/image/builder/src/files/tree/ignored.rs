//! Applies `.dockerignore` patterns to a tree.
//!
//! If an exception pattern (`!`) includes a file inside an ignored directory, that directory remains visible.

use super::dir::{Entry, TreeDir};
use super::{Result, TreeError};
use gantry_dockerfile::ignore;
use rustix::fs::FileType;
use std::path::Path;

impl TreeDir {
    /// Evaluates the ignore patterns for a subdirectory.
    pub(super) fn ignored_in(&self, path: &Path) -> ignore::DirMatch {
        let patterns = &self.rules().ignored;
        if patterns.is_empty() {
            return ignore::DirMatch::default();
        }
        patterns.dir(self.ignored(), &relative(path))
    }

    /// Returns whether `entry` is visible after applying the ignore patterns.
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

/// Strips the leading slash, because patterns match relative paths.
fn relative(path: &Path) -> std::borrow::Cow<'_, str> {
    path.strip_prefix("/").unwrap_or(path).to_string_lossy()
}
